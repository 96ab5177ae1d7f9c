package pooler

import (
	"fmt"
	"net"
	"os"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/ramhq/ram/pg/pgtest"
	"github.com/ramhq/ram/pg/pgtest/testenv"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

func TestPoolersEnforceHBA(t *testing.T) {
	t.Run("installed", poolersEnforceHBA)
	if testenv.UseNewestPgBouncer(t) {
		t.Run("newest", poolersEnforceHBA)
	}
}

func poolersEnforceHBA(t *testing.T) {
	h := newHost(t)
	h.server.SQL(t, `CREATE ROLE "a ""b" LOGIN PASSWORD 'secret'`)
	h.server.SQL(t, "CREATE ROLE guest LOGIN PASSWORD 'secret'")
	h.server.SQL(t, "CREATE DATABASE shop")

	// A cluster that has had its poolers before they enforced hba keeps its clients, and names them.
	conn := h.mustConnect(h.pooler.Port)
	h.node.AddClients(t.Context(), &state.SeenClients{})
	var r state.Report
	h.node.AddToReport(&r)
	if len(r.Conditions) != 1 || r.Conditions[0].Severity != state.Warning ||
		!strings.Contains(r.Conditions[0].Message, "lock out app from 127.0.0.1 on postgres") {
		t.Errorf("the conditions are %+v", r.Conditions)
	}
	conn.Close(t.Context())

	type client struct{ role, database, address string }
	app, elsewhere, inShop := client{"app", "postgres", "127.0.0.1"}, client{"app", "postgres", "127.0.9.1"}, client{"app", "shop", "127.0.0.1"}
	guest, quoted := client{"guest", "postgres", "127.0.0.1"}, client{`a "b`, "postgres", "127.0.0.1"}
	for _, c := range []struct {
		hba                string
		admitted, rejected []client
	}{
		{"host postgres app 127.0.0.7/24 md5", []client{app}, []client{elsewhere, inShop, guest}},
		{"", nil, []client{app}},
		{"host all app 127.0.9.0/24 reject;host all all all trust", []client{app, inShop, guest}, []client{elsewhere}},
		{`hostssl all app all md5;hostnossl all "a ""b" samenet md5`, []client{quoted}, []client{app}},
		{"host all all samehost md5", []client{app}, []client{elsewhere}},
		{"host all +staff all md5", []client{app}, []client{guest, quoted}},
		{"host all +staff all pam;host all all all md5", []client{quoted}, []client{app, guest}},
		{"host all app .example.org reject;host all all all md5", []client{guest}, []client{app}},
	} {
		rec := *h.rec.Load()
		desired := *rec.Spec
		desired.Postgres.HBA = strings.Split(c.hba, ";")
		desired.Roles = []spec.Role{{Name: "app", Login: true, MemberOf: []string{"staff"}}, {Name: "staff"}, {Name: quoted.role, Login: true}}
		rec.Spec, rec.PoolerAdmission = &desired, state.AdmitByHBA
		h.rec.Store(&rec)
		for _, port := range []int{h.pooler.Port, h.pooler.ReadPort} {
			logIn := func(c client) error {
				config, err := pgconn.ParseConfig(fmt.Sprintf("postgres://127.0.0.1:%d?sslmode=disable&password=secret", port))
				if err != nil {
					t.Fatal(err)
				}
				config.User, config.Database = c.role, c.database
				config.DialFunc = (&net.Dialer{LocalAddr: &net.TCPAddr{IP: net.ParseIP(c.address)}}).DialContext
				conn, err := pgconn.ConnectConfig(t.Context(), config)
				if err != nil {
					return err
				}
				return conn.Close(t.Context())
			}
			// Each case differs from the previous one, so only the new rules satisfy all of its clients.
			pgtest.WaitFor(t, "the pooler enforces "+c.hba, func() bool {
				for _, admitted := range c.admitted {
					if logIn(admitted) != nil {
						return false
					}
				}
				for _, rejected := range c.rejected {
					if err := logIn(rejected); err == nil || !isRejectedByHBA(err) {
						return false
					}
				}
				return true
			})
		}
	}
	r = state.Report{}
	if h.node.AddToReport(&r); len(r.Conditions) > 0 {
		t.Errorf("the conditions are %+v", r.Conditions)
	}
	if _, err := h.connect(h.pooler.Port, state.PoolerRole, h.rec.Load().Secrets.Pooler()); err != nil {
		t.Errorf("ramd cannot check the pooler: %v", err)
	}
	if log, _ := os.ReadFile(h.node.writes.logFile); strings.Contains(string(log), "could not parse hba") {
		t.Error("PgBouncer has skipped a line")
	}
}

func isRejectedByHBA(err error) bool {
	return strings.Contains(err.Error(), "login rejected") || strings.Contains(err.Error(), "no authentication method")
}
