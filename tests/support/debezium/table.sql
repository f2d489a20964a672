create type mood as enum ('calm', 'busy');
create table things (
    id integer primary key, small smallint, big bigint, single real, wide double precision, flag boolean,
    name text, code varchar(8), price numeric(10, 2), amount numeric, day date, clock time, clock_ms time(3),
    clock_zone timetz, moment timestamp, moment_ms timestamp(3), instant timestamptz, span interval,
    token uuid, document json, tree jsonb, raw bytea, feeling mood, numbers integer[], words text[], story text
);
alter table things alter story set storage external, alter raw set storage external,
    alter numbers set storage external, alter words set storage external;
insert into things values (
    1, -3, 9007199254740993, 1.1, 0.1, true, E'Zoë "a"\\\n', 'ab', 12.34, -1234.56789, '2024-02-29', '13:14:15.123456',
    '13:14:15.12', '01:14:15.5+02', '2024-02-29 13:14:15.123456', '2024-02-29 13:14:15.123',
    '2024-02-29 13:14:15.12+02', '1 year 2 months 3 days 04:05:06.789', '0b9f6a52-7c1e-4d3a-9e55-2f8c1d7a6b40',
    '{"b":  1}', '{"b": [1, null], "a": "x"}', '\x00ff10', 'calm', '{1,NULL,3}', '{a,"b,\"c","NULL",NULL,""}', 'short'
);
