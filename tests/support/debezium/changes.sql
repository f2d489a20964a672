insert into things select 2, small, big, single, wide, flag, name, code, price, amount, day, clock, clock_ms,
    clock_zone, moment, moment_ms, instant, span, token, document, tree, raw, feeling, numbers, words, story from things;
insert into things (id) values (3);
update things set price = -1.28, amount = 0, day = '1969-12-31', moment = '1969-12-31 23:59:59.5', flag = false,
    instant = '1900-01-01 00:00:00+00', span = '-1 day -00:00:01.5', numbers = '{}', clock = '00:00' where id = 2;
update things set id = 4 where id = 3;
delete from things where id = 4;
insert into things (id, story, raw, numbers, words)
    values (5, repeat('s', 2100), repeat('r', 2100)::bytea, array_fill(7, '{530}'), array[repeat('w', 2100)]);
update things set name = 'long values are unchanged' where id = 5;
alter table things add column added integer;
insert into things (id, added) values (6, 42);
insert into things (id, wide, single, price, moment, instant) values (7, 'NaN', '-Infinity', 'NaN', 'infinity', '-infinity');
alter table things replica identity full;
update things set name = 'with the old row' where id = 1;
delete from things where id = 7;
