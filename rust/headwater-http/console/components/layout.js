// The frame of a page: its heading, cards, key figures and tabs.

import { capitalized } from "../format.js";
import { link, queryString, route } from "../router.js";
import { html, useLayoutEffect, useRef } from "../view.js";
import { Icon } from "./icon.js";

export const Brand = () => html`<div class="brand"><img src="console/logo.svg" alt="" />Headwater</div>`;

/** `parent` is the id of the section above this page. */
export function Page({ title, parent, badge, subtitle, actions, children }) {
  const heading = useRef();
  useLayoutEffect(() => {
    document.title = `${title} · Headwater`;
    // Screen readers announce the new page, and the Tab key continues in it.
    heading.current.focus();
    scrollTo(0, 0);
  }, [title]);
  return html`
    <div class="heading">
      <div>
        <div class="row">
          ${parent && html`<a class="parent" href=${link(parent)}>${capitalized(parent)}</a>`}
          <h1 ref=${heading} tabindex="-1">${title}</h1>
          ${badge}
        </div>
        ${subtitle && html`<p class="muted">${subtitle}</p>`}
      </div>
      <div class="row">${actions}</div>
    </div>
    ${children}`;
}

export const Card = ({ title, tools, children }) => html`
  <section class="card">
    ${(title || tools) && html`<div class="bar">${title && html`<h2>${title}</h2>`}${tools}</div>`}
    ${children}
  </section>`;

/** Shows `values` by their labels. */
export const Figures = ({ values, small }) => html`
  <dl class=${small ? "facts" : "card figures"}>
    ${Object.entries(values).map(([label, value]) => html`<div><dt>${label}</dt><dd>${value}</dd></div>`)}
  </dl>`;

// The last query of each tab, so that a visit to another one keeps the search and the page.
const queries = new Map();

/** Links to the routes below `base`, and the content of the current one. `tabs` has the contents by title. */
export function Tabs({ base, current, tabs }) {
  const titles = Object.keys(tabs);
  const shown = titles.find((title) => title.toLowerCase() === current) ?? titles[0];
  const pathOf = (title) => `${base}/${title.toLowerCase()}`;
  queries.set(pathOf(shown), queryString({ ...route().query, record: null }));
  const linkOf = (title) => pathOf(title) + (queries.get(pathOf(title)) ?? "");
  return html`
    <nav class="tabs" aria-label="Views">
      ${titles.map((title) => html`
        <a href=${linkOf(title)} aria-current=${title === shown && "page"}>${title}</a>`)}
    </nav>
    <div class="stack" key=${shown}>${tabs[shown]}</div>`;
}

export const Empty = ({ title, children }) => html`
  <div class="empty"><${Icon} name="empty" /><strong>${title}</strong><p class="muted">${children}</p></div>`;
