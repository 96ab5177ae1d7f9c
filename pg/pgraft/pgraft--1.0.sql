\echo Use "CREATE EXTENSION pgraft" to load this file. \quit

-- The functions ask ramd on the server's own host, through the SQL console in ramd's directory. They work on standbys too.
--
-- Members of pg_monitor may call the functions that read. These have the rights of the extension's owner, who is a superuser,
-- so each sends one fixed command. No name, operator or setting of the caller has a part in them.

CREATE SCHEMA pgraft;

-- The library comes with PostgreSQL, and the extension dblink need not be there.
CREATE FUNCTION pgraft.dblink(conninfo text, command text) RETURNS SETOF record
LANGUAGE c VOLATILE STRICT PARALLEL RESTRICTED AS '$libdir/dblink', 'dblink_record';

-- ask returns the rows that the console shows, as a list of objects. The path of the console follows from a setting that only
-- the start of the server can change: with another path, a caller could have the owner connect anywhere.
CREATE FUNCTION pgraft.ask(command text) RETURNS jsonb
LANGUAGE plpgsql VOLATILE STRICT PARALLEL RESTRICTED SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  -- ramd's directory is the first item of the list, and may be quoted.
  item text := substring(current_setting('unix_socket_directories') FROM '^("(?:[^"]|"")*"|[^,]*)');
  sockets text := replace(btrim(item, '"'), '""', '"');
  backslash text := chr(92);
  quote text := chr(39);
  host text;
  answer text;
BEGIN
  IF right(sockets, 4) <> '/run' THEN
    RAISE EXCEPTION 'this server is not managed by ramd'
      USING ERRCODE = 'object_not_in_prerequisite_state', HINT = 'The functions of pgraft work on the nodes of a ram cluster.';
  END IF;
  host := left(sockets, -3) || 'sql';
  host := quote || replace(replace(host, backslash, backslash || backslash), quote, backslash || quote) || quote;
  SELECT t.json INTO STRICT answer
    FROM pgraft.dblink('host=' || host || ' port=5432 user=pgraft dbname=ram connect_timeout=5', command || ' AS JSON') AS t(json text);
  RETURN answer::jsonb;
EXCEPTION
  WHEN sqlclient_unable_to_establish_sqlconnection THEN
    RAISE EXCEPTION 'ramd does not answer on this node'
      USING ERRCODE = 'sqlclient_unable_to_establish_sqlconnection', DETAIL = SQLERRM, HINT = 'See on its host whether it runs: ramd status';
END
$function$;

REVOKE ALL ON FUNCTION pgraft.dblink(text, text), pgraft.ask(text) FROM PUBLIC;

-- The leader is the node whose PostgreSQL is the primary.

CREATE FUNCTION pgraft_get_cluster_status(
  OUT node_id integer, OUT current_term bigint, OUT leader_id bigint, OUT state text, OUT num_nodes integer,
  OUT cluster text, OUT node text, OUT leader text, OUT healthy boolean, OUT has_quorum boolean, OUT revision bigint
) RETURNS SETOF record
LANGUAGE sql VOLATILE PARALLEL RESTRICTED SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $function$
  SELECT s.node_id, s.term, s.primary_id, s.role, s.nodes, s.cluster, s.node, s."primary", s.healthy, s.has_quorum, s.revision
    FROM jsonb_to_recordset(pgraft.ask('SHOW STATUS')) AS s(
      node_id integer, term bigint, primary_id bigint, role text, nodes integer, cluster text, node text, "primary" text,
      healthy boolean, has_quorum boolean, revision bigint)
$function$;

CREATE FUNCTION pgraft_get_nodes(
  OUT node_id integer, OUT address text, OUT port integer, OUT is_leader boolean,
  OUT name text, OUT role text, OUT state text, OUT healthy boolean, OUT lag_bytes bigint,
  OUT replay_lag_bytes bigint, OUT reason text
) RETURNS SETOF record
LANGUAGE sql VOLATILE PARALLEL RESTRICTED SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $function$
  SELECT n.id, n.host, n.port, n.role = 'primary', n.name, n.role, n.state, n.healthy, n.lag_bytes,
      n.replay_lag_bytes, n.reason
    FROM jsonb_to_recordset(pgraft.ask('SHOW NODES')) AS n(
      id integer, host text, port integer, name text, role text, state text, healthy boolean, lag_bytes bigint,
      replay_lag_bytes bigint, reason text)
$function$;

CREATE FUNCTION pgraft_is_leader() RETURNS boolean
LANGUAGE sql VOLATILE PARALLEL RESTRICTED SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $function$
  SELECT coalesce(s.node = s."primary", false)
    FROM jsonb_to_recordset(pgraft.ask('SHOW STATUS')) AS s(node text, "primary" text)
$function$;

CREATE FUNCTION pgraft_get_leader() RETURNS bigint
LANGUAGE sql VOLATILE PARALLEL RESTRICTED SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $function$
  SELECT s.primary_id FROM jsonb_to_recordset(pgraft.ask('SHOW STATUS')) AS s(primary_id bigint)
$function$;

CREATE FUNCTION pgraft_is_cluster_healthy() RETURNS boolean
LANGUAGE sql VOLATILE PARALLEL RESTRICTED SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $function$
  SELECT s.healthy FROM jsonb_to_recordset(pgraft.ask('SHOW STATUS')) AS s(healthy boolean)
$function$;

CREATE FUNCTION pgraft_get_cluster_health(OUT healthy boolean, OUT reason text) RETURNS SETOF record
LANGUAGE sql VOLATILE PARALLEL RESTRICTED SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $function$
  SELECT h.healthy, h.reason FROM jsonb_to_recordset(pgraft.ask('SHOW HEALTH')) AS h(healthy boolean, reason text)
$function$;

CREATE FUNCTION pgraft_get_performance_metrics(OUT metric text, OUT labels text, OUT value double precision) RETURNS SETOF record
LANGUAGE sql VOLATILE PARALLEL RESTRICTED SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $function$
  SELECT m.metric, m.labels, m.value
    FROM jsonb_to_recordset(pgraft.ask('SHOW METRICS')) AS m(metric text, labels text, value double precision)
   WHERE m.metric ~ '^ramd_' AND m.metric !~ '^ramd_disk_'
$function$;

CREATE FUNCTION pgraft_get_system_stats(OUT metric text, OUT labels text, OUT value double precision) RETURNS SETOF record
LANGUAGE sql VOLATILE PARALLEL RESTRICTED SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $function$
  SELECT m.metric, m.labels, m.value
    FROM jsonb_to_recordset(pgraft.ask('SHOW METRICS')) AS m(metric text, labels text, value double precision)
   WHERE m.metric ~ '^(process|ramd_disk)_'
$function$;

CREATE FUNCTION pgraft_version() RETURNS text
LANGUAGE sql VOLATILE PARALLEL RESTRICTED SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $function$
  SELECT v.version FROM jsonb_to_recordset(pgraft.ask('SHOW VERSION')) AS v(version text)
$function$;

-- Functions for superusers. They have the caller's rights, and others may not call pgraft.ask.

CREATE FUNCTION pgraft_add_node(node_id integer, address text, port integer) RETURNS boolean
LANGUAGE plpgsql VOLATILE STRICT PARALLEL RESTRICTED SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  quote text := chr(39);
  done jsonb := pgraft.ask(concat_ws(' ', 'ADD NODE', node_id, quote || replace(address, quote, quote || quote) || quote, port));
BEGIN
  RAISE NOTICE 'revision % of the spec: %', done->0->>'revision', done->0->>'note';
  RETURN true;
END
$function$;

CREATE FUNCTION pgraft_remove_node(node_id integer) RETURNS boolean
LANGUAGE plpgsql VOLATILE STRICT PARALLEL RESTRICTED SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  done jsonb := pgraft.ask(concat_ws(' ', 'REMOVE NODE', node_id));
BEGIN
  RAISE NOTICE 'revision % of the spec: %', done->0->>'revision', done->0->>'note';
  RETURN true;
END
$function$;

-- A cluster is formed by its spec. So the next three only say whether it is as the caller wants it.

CREATE FUNCTION pgraft_init(node_id integer, address text, port integer) RETURNS boolean
LANGUAGE plpgsql VOLATILE STRICT PARALLEL RESTRICTED SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  this_node text := pgraft.ask('SHOW STATUS')->0->>'node';
  n record;
BEGIN
  SELECT * INTO STRICT n FROM jsonb_to_recordset(pgraft.ask('SHOW NODES')) AS t(id integer, name text, host text, port integer)
   WHERE t.name = this_node;
  IF (n.id, n.host, n.port) IS DISTINCT FROM (node_id, address, port) THEN
    RAISE EXCEPTION 'the spec has node "%" { id = %, host = "%", ports { postgres = % } }', n.name, n.id, n.host, n.port
      USING ERRCODE = 'object_not_in_prerequisite_state', HINT = 'Call it with these values, or change the spec (ramctrl apply).';
  END IF;
  RETURN true;
END
$function$;

CREATE FUNCTION pgraft_start() RETURNS boolean
LANGUAGE sql VOLATILE PARALLEL RESTRICTED SET search_path = pg_catalog, pg_temp AS $function$
  SELECT pgraft.ask('SHOW STATUS')->0->>'node' IS NOT NULL
$function$;

CREATE FUNCTION pgraft_stop() RETURNS boolean
LANGUAGE plpgsql VOLATILE PARALLEL RESTRICTED SET search_path = pg_catalog, pg_temp AS $function$
BEGIN
  RAISE EXCEPTION 'ramd is not stopped in SQL'
    USING ERRCODE = 'feature_not_supported', HINT = 'Run ramd stop on the host of the node. ramctrl pause stops decisions of the whole cluster.';
END
$function$;

-- What the views need. Their readers call these functions with their own rights.

CREATE FUNCTION pgraft.show_replication(
  OUT node text, OUT receiver text, OUT upstream_host text, OUT upstream_port integer, OUT lsn pg_lsn, OUT replay_lsn pg_lsn,
  OUT lag_bytes bigint, OUT replay_lag_bytes bigint, OUT sync text, OUT replay_paused boolean
) RETURNS SETOF record
LANGUAGE sql VOLATILE PARALLEL RESTRICTED SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $function$
  SELECT r.node, r.receiver, r.upstream_host, r.upstream_port, r.lsn, r.replay_lsn, r.lag_bytes,
      r.replay_lag_bytes, r.sync, r.replay_paused
    FROM jsonb_to_recordset(pgraft.ask('SHOW REPLICATION')) AS r(
      node text, receiver text, upstream_host text, upstream_port integer, lsn pg_lsn, replay_lsn pg_lsn, lag_bytes bigint,
      replay_lag_bytes bigint, sync text, replay_paused boolean)
$function$;

CREATE FUNCTION pgraft.show_events(
  OUT number bigint, OUT at timestamptz, OUT severity text, OUT kind text, OUT node text, OUT message text, OUT reason text
) RETURNS SETOF record
LANGUAGE sql VOLATILE PARALLEL RESTRICTED SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $function$
  SELECT e.number, e.at, e.severity, e.kind, e.node, e.message, e.reason
    FROM jsonb_to_recordset(pgraft.ask('SHOW EVENTS LIMIT 1000')) AS e(
      number bigint, at timestamptz, severity text, kind text, node text, message text, reason text)
$function$;

CREATE FUNCTION pgraft.show_backups(
  OUT repository text, OUT id text, OUT name text, OUT node text, OUT started timestamptz, OUT finished timestamptz, OUT size bigint,
  OUT stored bigint, OUT timeline bigint, OUT usable boolean, OUT verified_at timestamptz, OUT problem text
) RETURNS SETOF record
LANGUAGE sql VOLATILE PARALLEL RESTRICTED SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $function$
  SELECT b.repository, b.id, b.name, b.node, b.started, b.finished, b.size, b.stored, b.timeline, b.usable, b.verified_at, b.problem
    FROM jsonb_to_recordset(pgraft.ask('SHOW BACKUPS')) AS b(
      repository text, id text, name text, node text, started timestamptz, finished timestamptz, size bigint, stored bigint,
      timeline bigint, usable boolean, verified_at timestamptz, problem text)
$function$;

CREATE VIEW pgraft.nodes AS SELECT * FROM pgraft_get_nodes();
CREATE VIEW pgraft.replication AS SELECT * FROM pgraft.show_replication();
CREATE VIEW pgraft.events AS SELECT * FROM pgraft.show_events();
CREATE VIEW pgraft.backups AS SELECT * FROM pgraft.show_backups();

REVOKE ALL ON FUNCTION
  pgraft_get_cluster_status(), pgraft_get_nodes(), pgraft_is_leader(), pgraft_get_leader(), pgraft_is_cluster_healthy(),
  pgraft_get_cluster_health(), pgraft_get_performance_metrics(), pgraft_get_system_stats(), pgraft_version(),
  pgraft.show_replication(), pgraft.show_events(), pgraft.show_backups(),
  pgraft_add_node(integer, text, integer), pgraft_remove_node(integer), pgraft_init(integer, text, integer), pgraft_start(), pgraft_stop()
FROM PUBLIC;
GRANT EXECUTE ON FUNCTION
  pgraft_get_cluster_status(), pgraft_get_nodes(), pgraft_is_leader(), pgraft_get_leader(), pgraft_is_cluster_healthy(),
  pgraft_get_cluster_health(), pgraft_get_performance_metrics(), pgraft_get_system_stats(), pgraft_version(),
  pgraft.show_replication(), pgraft.show_events(), pgraft.show_backups()
TO pg_monitor;
GRANT USAGE ON SCHEMA pgraft TO pg_monitor;
GRANT SELECT ON pgraft.nodes, pgraft.replication, pgraft.events, pgraft.backups TO pg_monitor;
