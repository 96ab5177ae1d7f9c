-- Objects and settings that must arrive equal. They are created by the role app.
CREATE SCHEMA "Sales Dept";
CREATE TYPE mood AS ENUM ('sad', 'fine');
CREATE TABLE "Sales Dept"."Orders" (
  id int GENERATED ALWAYS AS IDENTITY PRIMARY KEY, dropped int, price money, tags text[], note xml, ratio float8, mood mood,
  due date, wait interval, blob bytea, doubled int GENERATED ALWAYS AS (id * 2) STORED);
ALTER TABLE "Sales Dept"."Orders" DROP COLUMN dropped;
CREATE FUNCTION add_order() RETURNS void LANGUAGE sql AS $$
  INSERT INTO "Sales Dept"."Orders" (price, tags, note, ratio, mood, due, wait, blob)
  VALUES (12.34, ARRAY['a', NULL, 'NULL'], XMLPARSE(CONTENT 'text <b/> <c/>'), 0.1::float8 + 0.2, 'fine', make_date(2026, 2, 3),
    make_interval(days => -1, hours => 2), convert_to(repeat(md5(random()::text), 500), 'UTF8')) $$;
SELECT add_order();

-- Partitions, inheritance, and a keyless table that a cascade reaches.
CREATE TABLE events (id int, day int, PRIMARY KEY (id, day)) PARTITION BY RANGE (day);
CREATE TABLE events_early PARTITION OF events FOR VALUES FROM (0) TO (10);
CREATE TABLE events_late PARTITION OF events FOR VALUES FROM (10) TO (100);
INSERT INTO events SELECT n, n FROM generate_series(1, 20) n;
CREATE TABLE parent (id int PRIMARY KEY);
CREATE TABLE child (PRIMARY KEY (id)) INHERITS (parent);
INSERT INTO parent SELECT generate_series(1, 5);
INSERT INTO child VALUES (1), (7);
CREATE TABLE remarks (parent int REFERENCES parent ON DELETE CASCADE, amount numeric);
ALTER TABLE remarks REPLICA IDENTITY FULL;
INSERT INTO remarks VALUES (1, 1.0), (2, 1.0), (2, 1.00);

-- A row that is older than its constraint, row-level security, and an ordinary trigger.
CREATE TABLE legacy (id int PRIMARY KEY, changes int NOT NULL DEFAULT 0);
INSERT INTO legacy VALUES (-1), (1);
ALTER TABLE legacy ADD CHECK (id > 0) NOT VALID;
ALTER TABLE legacy ENABLE ROW LEVEL SECURITY;
CREATE POLICY nothing ON legacy USING (false);
CREATE FUNCTION count_change() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN NEW.changes = OLD.changes + 1; RETURN NEW; END';
CREATE TRIGGER count_change BEFORE UPDATE ON legacy FOR EACH ROW EXECUTE FUNCTION count_change();

CREATE EXTENSION citext;
CREATE TABLE logins (name citext PRIMARY KEY);
INSERT INTO logins VALUES ('Ann');
CREATE VIEW late AS SELECT * FROM events WHERE day >= 10;
CREATE SEQUENCE unused;
CREATE SEQUENCE restarted;

-- A foreign partition, whose rows stay where they are.
CREATE TABLE readings (day int) PARTITION BY RANGE (day);
CREATE TABLE readings_local PARTITION OF readings (PRIMARY KEY (day)) FOR VALUES FROM (0) TO (10);
CREATE FOREIGN TABLE readings_remote PARTITION OF readings FOR VALUES FROM (10) TO (20) SERVER elsewhere;
INSERT INTO readings VALUES (1);

-- Defaults that are meant for the application.
ALTER DATABASE shop SET DateStyle = 'SQL, DMY';
ALTER DATABASE shop SET IntervalStyle = 'sql_standard';
ALTER DATABASE shop SET extra_float_digits = -3;
ALTER DATABASE shop SET idle_in_transaction_session_timeout = '200ms';
