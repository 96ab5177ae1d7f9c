package pooler

import (
	"fmt"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/ramhq/ram/cmd/internal/routing/pooler/pgbouncer"
	"github.com/ramhq/ram/pg/pgtest"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

// finishRun begins a run without steps, and ends it when the poolers have confirmed it.
func (h *host) finishRun(trigger state.Trigger) {
	h.Helper()
	rec := *h.rec.Load()
	rec.LastRun++
	rec.Run = &state.Run{ID: rec.LastRun, Trigger: trigger}
	h.rec.Store(&rec)
	pgtest.WaitFor(h.T, "the poolers confirm the run", func() bool {
		var r state.Report
		h.node.AddToReport(&r)
		return r.Pools.Confirmed == rec.Milestone()
	})
	finished := rec
	finished.Run = nil
	h.rec.Store(&finished)
}

// valueOf returns the result of a query of a new client of the database shop.
func (h *host) valueOf(port int, query string) (value string) {
	h.Helper()
	conn, err := h.connectTo(port, "shop", "app", "secret")
	if err != nil {
		h.Fatal(err)
	}
	defer conn.Close(h.Context())
	if err := conn.QueryRow(h.Context(), query).Scan(&value); err != nil {
		h.Fatal(err)
	}
	return value
}

func (h *host) wantSetting(name, want string) {
	h.Helper()
	for _, port := range []int{h.pooler.Port, h.pooler.ReadPort} {
		if got := h.valueOf(port, "SHOW "+name); got != want {
			h.Errorf("a new client of port %d has %s = %q, want %q", port, name, got, want)
		}
	}
}

func TestPoolsAreRefreshed(t *testing.T) {
	h := newHost(t)
	h.server.SQL(t, "CREATE DATABASE shop OWNER app")
	part := func(name string, test func(t *testing.T)) {
		t.Run(name, func(inner *testing.T) {
			h.T = inner
			defer func() { h.T = t }()
			test(inner)
		})
	}
	h.wantSetting("statement_timeout", "0")

	part("a run is confirmed when new clients have its settings", func(t *testing.T) {
		for _, c := range []struct{ target, name, value string }{
			{"ROLE app", "search_path", "next"},
			{"ROLE app", "statement_timeout", "1h"},
			{"ROLE app IN DATABASE shop", "DateStyle", "German, DMY"},
			{"DATABASE shop", "default_transaction_read_only", "on"},
			{"DATABASE shop", "default_transaction_read_only", "off"},
			{"ROLE ALL", "app.tenant", "7"},
			{"SYSTEM", "TimeZone", "Asia/Tokyo"},
		} {
			h.server.SQL(t, fmt.Sprintf("ALTER %s SET %s = '%s'", c.target, c.name, c.value))
			if c.target == "SYSTEM" {
				h.reloadServer(c.name, c.value)
			}
			h.finishRun(state.TriggerApply)
			h.wantSetting(c.name, c.value)
		}
	})
	part("a manual change needs no run", func(t *testing.T) {
		h.server.SQL(t, "ALTER ROLE app SET work_mem = '7MB'")
		pgtest.WaitFor(t, "a new client has it", func() bool { return h.valueOf(h.pooler.Port, "SHOW work_mem") == "7MB" })
	})
	part("server connections are kept without a change, and replaced on request", func(t *testing.T) {
		h.finishRun(state.TriggerApply)
		before := h.valueOf(h.pooler.Port, "SELECT pg_backend_pid()::text")
		exists := func() bool {
			return h.server.SQL(t, "SELECT count(*) FROM pg_stat_activity WHERE pid = "+before) == "1"
		}
		refreshes := h.refreshes()
		h.server.SQL(t, "CREATE ROLE other")
		h.server.SQL(t, "ALTER ROLE other SET work_mem = '9MB'")
		h.finishRun(state.TriggerApply)
		if h.refreshes() != refreshes {
			t.Error("the setting of another role has refreshed the pools")
		}
		h.finishRun(state.TriggerReload)
		pgtest.WaitFor(t, "the server connection is closed", func() bool { return !exists() })
	})
	part("a reload repairs a prepared statement after a change of its table", func(t *testing.T) {
		if !new(Node).CheckProgram(t.Context(), h.rec.Load().Spec).KeepsPreparedStatements {
			return // no statement outlasts its client
		}
		prepared := func() error {
			conn, err := h.connectTo(h.pooler.Port, "shop", "app", "secret")
			if err != nil {
				t.Fatal(err)
			}
			defer conn.Close(t.Context())
			_, err = conn.Exec(t.Context(), "SELECT * FROM public.items WHERE $1", pgx.QueryExecModeCacheStatement, true)
			return err
		}
		owner, err := h.connectTo(h.pooler.Port, "shop", "app", "secret")
		if err != nil {
			t.Fatal(err)
		}
		defer owner.Close(t.Context())
		for _, change := range []string{"CREATE TABLE public.items (a int)", "ALTER TABLE public.items ADD b int"} {
			if _, err := owner.Exec(t.Context(), change); err != nil {
				t.Fatal(err)
			}
			t.Logf("after %s: %v", change, prepared())
		}
		h.finishRun(state.TriggerReload)
		if err := prepared(); err != nil {
			t.Error(err)
		}
	})
	part("the comparison finds a change that the supervisor cannot observe", func(t *testing.T) {
		rec := *h.rec.Load()
		desired := *rec.Spec
		desired.Roles = []spec.Role{{Name: "app", Login: true, Password: "secret"}}
		rec.Spec = &desired
		h.rec.Store(&rec)
		// In the supervisor's session, this hides the value of the server.
		h.server.SQL(t, "ALTER ROLE ram_pooler SET TimeZone = 'Asia/Tokyo'")
		const endSessions = "SELECT count(pg_terminate_backend(pid)) FROM pg_stat_activity WHERE application_name = 'ramd pool check'"
		h.server.SQL(t, endSessions)
		h.finishRun(state.TriggerApply)
		h.wantSetting("TimeZone", "Asia/Tokyo")
		h.server.SQL(t, "ALTER SYSTEM SET TimeZone = 'Europe/Oslo'")
		h.reloadServer("TimeZone", "Europe/Oslo")
		h.finishRun(state.TriggerApply)
		h.wantSetting("TimeZone", "Europe/Oslo")
	})
	part("the comparison uses ram's own role if the declared password fails", func(t *testing.T) {
		rec := *h.rec.Load()
		desired := *rec.Spec
		desired.Roles = []spec.Role{{Name: "app", Login: true, Password: "outdated"}}
		rec.Spec = &desired
		h.rec.Store(&rec)
		// The server's value stays hidden from the supervisor, but not from that role in this database.
		h.server.SQL(t, "ALTER ROLE ram_pooler IN DATABASE postgres SET TimeZone = 'Asia/Tokyo'")
		h.server.SQL(t, "ALTER ROLE ram_pooler RESET TimeZone")
		h.finishRun(state.TriggerApply)
		h.wantSetting("TimeZone", "Europe/Oslo")
		h.server.SQL(t, "ALTER SYSTEM SET TimeZone = 'America/Lima'")
		h.reloadServer("TimeZone", "America/Lima")
		h.finishRun(state.TriggerApply)
		h.wantSetting("TimeZone", "America/Lima")
	})
	part("a pool keeps no session of a role that has lost its access", func(t *testing.T) {
		h.wantSetting("work_mem", "7MB")
		h.server.SQL(t, "REVOKE CONNECT ON DATABASE shop FROM app, PUBLIC")
		pgtest.WaitFor(t, "the sessions have ended", func() bool {
			return h.server.SQL(t, "SELECT count(*) FROM pg_stat_activity WHERE usename = 'app'") == "0"
		})
	})
}

// reloadServer reloads PostgreSQL, and waits until a new session has a value.
func (h *host) reloadServer(name, value string) {
	h.Helper()
	h.server.SQL(h.T, "SELECT pg_reload_conf()")
	pgtest.WaitFor(h.T, "the reload", func() bool { return h.server.SQL(h.T, "SHOW "+name) == value })
}

func (h *host) refreshes() uint64 {
	h.Helper()
	pools, err := (pgbouncer.Client{Dir: h.node.writes.dir}).Refresh(h.Context(), pgbouncer.Refresh{})
	if err != nil {
		h.Fatal(err)
	}
	return pools.Refreshes
}
