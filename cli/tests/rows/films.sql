-- Writes films.csv and films.jsonl, which are from PostgreSQL 15: psql -qAt -f films.sql
set timezone = 'Europe/Rome';
create temporary table films (
    id integer primary key, title text not null, note text, released date, added timestamptz not null,
    shown timestamp, price numeric, rating text not null, tags text[] not null, seats integer[],
    is_new boolean not null, score double precision, code uuid, poster bytea, extra jsonb
);
insert into films values
    (1, 'Åsa, the "first"', null, '2022-03-04', '2022-06-01 12:00:00.123456+00', '2022-06-01 20:15:00', 4.90, 'PG-13',
     '{drama,"two words","a,b","q\"b\\s","NULL",""}', '{1,NULL,-3}', true, 0.1,
     '0198f0c0-0000-7000-8000-000000000000', '\x00ff', '{"cast": ["ann", 7], "cut": null}'),
    (2, E'two\nlines', '', null, '1890-01-01 00:00:00+00', null, 12345678901234567.89, 'G',
     '{}', null, false, '-Infinity', null, null, '"12"'),
    (3, '=1+1', ' x ', '0099-12-31', '2022-12-31 23:59:59+00', '2022-06-01 00:00:00.5', -0.5, 'G',
     '{007}', '{}', true, null, '00000000-0000-0000-0000-000000000000', '\x', null);
\copy (select * from films order by id) to 'films.csv' csv header
\o films.jsonl
select row_to_json(films) from films order by id;
