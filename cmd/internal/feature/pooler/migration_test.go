package pooler

import (
	"context"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"errors"
	"math/big"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/ramhq/ram/cmd/internal/feature/pooler/pgbouncer"
	"github.com/ramhq/ram/pg/pgtest"
	"github.com/ramhq/ram/reconcile/feature/pooler/pooling"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

// plainPassword implements Config.RolePassword for passwords that are not encrypted.
func plainPassword(r spec.Role) (string, error) {
	if r.PasswordFile != "" {
		return "", os.ErrNotExist
	}
	return r.Password, nil
}

// enableTLS gives a running server a self-signed certificate, and returns the file that has it and its key.
func enableTLS(t *testing.T, server *pgtest.Node, name string) string {
	t.Helper()
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		t.Fatal(err)
	}
	template := &x509.Certificate{
		SerialNumber: big.NewInt(1), Subject: pkix.Name{CommonName: name}, IPAddresses: []net.IP{net.IPv4(127, 0, 0, 1)},
		NotBefore: time.Now().Add(-time.Hour), NotAfter: time.Now().Add(time.Hour),
	}
	certificate, certificateErr := x509.CreateCertificate(rand.Reader, template, template, key.Public(), key)
	private, keyErr := x509.MarshalPKCS8PrivateKey(key)
	dir, dirErr := os.Stat(server.DataDir())
	if err := errors.Join(certificateErr, keyErr, dirErr); err != nil {
		t.Fatal(err)
	}
	text := slices.Concat(
		pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: certificate}),
		pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: private}),
	)
	file := filepath.Join(server.DataDir(), "server.pem")
	if err := errors.Join(os.WriteFile(file, text, 0o600), os.Chown(file, int(dir.Sys().(*syscall.Stat_t).Uid), -1)); err != nil {
		t.Fatal(err)
	}
	for _, setting := range []string{"ssl_cert_file = 'server.pem'", "ssl_key_file = 'server.pem'", "ssl = on"} {
		server.SQL(t, "ALTER SYSTEM SET "+setting)
	}
	server.SQL(t, "SELECT pg_reload_conf()")
	pgtest.WaitFor(t, "the server offers TLS", func() bool { return server.SQL(t, "SHOW ssl") == "on" })
	return file
}

// The origin's database and the password need quoting in PgBouncer's files.
const (
	originDatabase = "old shop's"
	shopPassword   = `a "quoted" \ secret`
)

// migratingHost is a host whose database new-shop is migrated in. The role shop is declared, and the role app is not.
type migratingHost struct {
	*host
	origin    *pgtest.Node
	migration state.Migration
}

func newMigratingHost(t *testing.T) *migratingHost {
	t.Helper()
	h := &migratingHost{host: newHost(t)}
	h.origin = pgtest.NewPrimary(t, "log_connections = on").MustStart(t)
	h.origin.SQL(t, "CREATE ROLE app LOGIN PASSWORD 'secret'")
	for database, server := range map[string]*pgtest.Node{originDatabase: h.origin, "new-shop": h.server} {
		server.SQL(t, "CREATE ROLE shop LOGIN PASSWORD '"+shopPassword+"'") // with another salt on each side
		server.SQL(t, `CREATE DATABASE "`+database+`" OWNER shop`)
	}
	h.migration = state.Migration{Database: "new-shop", ID: "0123abcd", Origin: spec.Origin{
		Host: "127.0.0.1", Port: h.origin.Config.Port, Database: originDatabase, CAFile: enableTLS(t, h.origin, "origin"),
		CutoverTimeout: spec.Duration(waitTimeout),
	}}
	file := enableTLS(t, h.server, "cluster")
	h.edit(func(rec *state.Record) {
		a := rec.Assignments["a"]
		a.TLS = state.TLSVerified
		a.TLSCAFile = file
		a.Settings = map[string]string{"ssl_cert_file": file, "ssl_key_file": file}
		rec.Assignments = map[string]state.Assignment{"a": a}
		rec.Spec.Roles = []spec.Role{
			{Name: "shop", Login: true, Password: shopPassword},
			{Name: "unreadable", Login: true, PasswordFile: "/missing"},
		}
	})
	h.enter(state.MigrationFollow, spec.SideOrigin)
	h.awaitSettings()
	return h
}

// edit changes a shallow copy of the cluster state and of its spec.
func (h *migratingHost) edit(change func(*state.Record)) {
	rec := *h.rec.Load()
	desired := *rec.Spec
	rec.Spec = &desired
	change(&rec)
	h.rec.Store(&rec)
}

func (h *migratingHost) enter(stage state.MigrationStage, serving spec.Side) {
	h.migration.Stage = stage
	h.migration.Serving = serving
	h.migration.Serial++
	h.edit(func(rec *state.Record) { rec.Migrations = []state.Migration{h.migration} })
}

// awaitSettings waits until both supervisors have the current cluster state.
func (h *migratingHost) awaitSettings() {
	h.Helper()
	for range 2 { // the first update may have begun earlier
		writes, reads := h.node.writes.report.Load(), h.node.reads.report.Load()
		pgtest.WaitFor(h.T, "the poolers are updated", func() bool {
			return h.node.writes.report.Load() != writes && h.node.reads.report.Load() != reads
		})
	}
}

func (h *migratingHost) gate() {
	h.Helper()
	h.enter(state.MigrationGate, h.migration.Serving)
	if err := h.node.HoldDatabase(h.Context(), CutoverHold(h.pooler, h.migration)); err != nil {
		h.Fatal(err)
	}
}

func (h *migratingHost) shop(port int) *pgx.Conn {
	h.Helper()
	conn, err := h.connectTo(port, "new-shop", "shop", shopPassword)
	if err != nil {
		h.Fatal(err)
	}
	h.Cleanup(func() { conn.Close(context.Background()) })
	return conn
}

func (h *migratingHost) wantDatabase(conn *pgx.Conn, want string) {
	h.Helper()
	ctx, cancel := context.WithTimeout(h.Context(), waitTimeout)
	defer cancel()
	var got string
	err := conn.QueryRow(ctx, "SELECT datname FROM pg_stat_ssl JOIN pg_stat_activity USING (pid) "+
		"WHERE pid = pg_backend_pid() AND ssl").Scan(&got)
	if err != nil || got != want {
		h.Fatalf("the client has a TLS connection to database %q, want %q: %v", got, want, err)
	}
}

func (h *migratingHost) admits(role, password string) bool {
	conn, err := h.connectTo(h.pooler.Port, "new-shop", role, password)
	if err == nil {
		conn.Close(h.Context())
	}
	return err == nil
}

func (h *migratingHost) wantNoLookupOnOrigin() {
	h.Helper()
	log, err := os.ReadFile(h.origin.LogFile())
	if err != nil || !strings.Contains(string(log), "user=shop") || strings.Contains(string(log), state.PoolerRole) {
		h.Errorf("the origin's log, %v:\n%s", err, log)
	}
}

// write inserts rows until stop is called, which returns the first error. written counts the rows.
func (h *migratingHost) write(conn *pgx.Conn, written *atomic.Int64) (stop func() error) {
	var stopped atomic.Bool
	done := make(chan error, 1)
	go func() {
		var err error
		for err == nil && !stopped.Load() {
			if _, err = conn.Exec(h.Context(), "INSERT INTO orders SELECT FROM pg_sleep(0.02)"); err == nil {
				written.Add(1)
			}
		}
		done <- err
	}()
	return func() error {
		stopped.Store(true)
		return <-done
	}
}

// direct runs a statement on one side without a pooler, and returns its first value, if any.
func (h *migratingHost) direct(server *pgtest.Node, database, statement string) string {
	h.Helper()
	conn, err := h.connectTo(server.Config.Port, database, "shop", shopPassword)
	if err != nil {
		h.Fatal(err)
	}
	defer conn.Close(h.Context())
	results, err := conn.PgConn().Exec(h.Context(), statement).ReadAll()
	if err != nil {
		h.Fatal(err)
	}
	if len(results[0].Rows) == 0 {
		return ""
	}
	return string(results[0].Rows[0][0])
}

func TestClientsFollowAMigration(t *testing.T) {
	h := newMigratingHost(t)
	writer, reader, other := h.shop(h.pooler.Port), h.shop(h.pooler.ReadPort), h.mustConnect(h.pooler.Port)
	h.wantDatabase(writer, originDatabase)
	h.wantDatabase(reader, originDatabase)
	if h.admits("app", "secret") || h.admits("shop", "wrong") {
		t.Error("an undeclared role or a wrong password is admitted to the origin")
	}
	bundle, err := os.ReadFile(pooling.Config{Dir: h.node.writes.dir}.CABundleFile())
	if err != nil || strings.Count(string(bundle), "BEGIN PRIVATE KEY") != 1 { // that of the cluster's file
		t.Errorf("the origin's file is passed on with its key: %v", err)
	}

	// A cutover under a writing client.
	h.direct(h.origin, originDatabase, "CREATE TABLE orders ()")
	h.direct(h.server, "new-shop", "CREATE TABLE orders ()")
	var written atomic.Int64
	stop := h.write(writer, &written)
	pgtest.WaitFor(t, "the client writes", func() bool { return written.Load() > 0 })
	h.gate()
	before, _ := strconv.ParseInt(h.direct(h.origin, originDatabase, "SELECT count(*) FROM orders"), 10, 64)
	h.origin.SQL(t, "SELECT count(pg_terminate_backend(pid)) FROM pg_stat_activity WHERE usename = 'shop'")
	read := h.query(reader)
	h.wantCompleted(h.query(other))
	h.enter(state.MigrationOpen, spec.SideCluster)
	h.awaitSettings()
	h.wantBlocked(read)
	h.enter(state.MigrationFollow, spec.SideCluster)
	h.wantCompleted(read)
	pgtest.WaitFor(t, "the client writes again", func() bool { return written.Load() > before })
	if err := stop(); err != nil {
		t.Fatal(err)
	}
	after, _ := strconv.ParseInt(h.direct(h.server, "new-shop", "SELECT count(*) FROM orders"), 10, 64)
	if before+after != written.Load() {
		t.Errorf("of %d rows, %d preceded the hold and %d are in the cluster", written.Load(), before, after)
	}
	h.wantDatabase(reader, "new-shop")
	pgtest.WaitFor(t, "an undeclared role is looked up", func() bool { return h.admits("app", "secret") })

	// The way back, and forward again.
	for _, want := range []string{originDatabase, "new-shop"} {
		h.gate()
		h.enter(state.MigrationFollow, h.migration.Serving.Other())
		h.wantDatabase(writer, want)
	}

	// The end of the migration.
	h.edit(func(rec *state.Record) { rec.Migrations = nil })
	h.awaitSettings()
	h.wantDatabase(writer, "new-shop")
	h.wantDatabase(h.shop(h.pooler.Port), "new-shop")
	h.server.SQL(t, "ALTER ROLE shop PASSWORD 'changed'")
	h.edit(func(rec *state.Record) {
		rec.Spec.Roles = []spec.Role{{Name: "shop", Login: true, Password: "changed"}}
	})
	pgtest.WaitFor(t, "the new password is admitted", func() bool { return h.admits("shop", "changed") })
	h.edit(func(rec *state.Record) { rec.Spec.Roles = nil })
	pgtest.WaitFor(t, "the password is revoked", func() bool { return !h.admits("shop", "changed") })
	if h.admits("shop", "") {
		t.Error("an empty password is admitted")
	}
	h.killPgBouncer()
	pgtest.WaitFor(t, "the role is looked up again", func() bool { return h.admits("shop", "changed") })
	h.wantNoLookupOnOrigin()
}

func TestClientsReconnectIfTypesGetOtherOIDs(t *testing.T) {
	h := newMigratingHost(t)
	h.migration.HasOwnTypes = true
	h.direct(h.origin, originDatabase, "CREATE TABLE orders ()")
	h.direct(h.server, "new-shop", "CREATE TABLE orders ()")
	writer, reader, other := h.shop(h.pooler.Port), h.shop(h.pooler.ReadPort), h.mustConnect(h.pooler.Port)
	h.gate()
	h.enter(state.MigrationFollow, spec.SideOrigin)
	h.wantDatabase(writer, originDatabase) // a cutover that has failed changes no OID

	h.gate()
	inserted := make(chan error, 1)
	go func() { inserted <- writer.PgConn().Exec(t.Context(), "INSERT INTO orders DEFAULT VALUES").Close() }()
	h.wantBlocked(inserted)
	h.enter(state.MigrationFollow, spec.SideCluster)
	h.awaitSettings()
	if <-inserted == nil || <-h.query(reader) == nil {
		t.Error("a client has kept its connection")
	}
	const count = "SELECT count(*) FROM orders"
	if h.direct(h.origin, originDatabase, count) != "0" || h.direct(h.server, "new-shop", count) != "0" {
		t.Error("the statement that has failed was executed")
	}
	h.wantCompleted(h.query(other))
	writer = h.shop(h.pooler.Port)
	h.wantDatabase(writer, "new-shop")

	// This pooler misses the hold of the way back.
	h.enter(state.MigrationFollow, spec.SideOrigin)
	h.awaitSettings()
	if <-h.query(writer) == nil {
		t.Error("a client that was not held has kept its connection")
	}
	h.wantDatabase(h.shop(h.pooler.Port), originDatabase)
}

// killPgBouncer kills the PgBouncer of the write port, and waits for the next one.
func (h *migratingHost) killPgBouncer() {
	h.Helper()
	client := pgbouncer.Client{Dir: h.node.writes.dir}
	before, err := client.Status(h.Context())
	if err != nil || before.Status.PID == 0 {
		h.Fatalf("the status is %+v, %v", before, err)
	}
	pgtest.Kill(h.T, before.Status.PID, syscall.SIGKILL)
	pgtest.WaitFor(h.T, "PgBouncer is restarted", func() bool {
		now, err := client.Status(h.Context())
		return err == nil && now.Status.PID != before.Status.PID && now.Status.Problem == ""
	})
}

// awaitPaused waits until the PgBouncer of the write port has paused the migrated database.
func (h *migratingHost) awaitPaused(times int) {
	h.Helper()
	pgtest.WaitFor(h.T, "the database is paused", func() bool {
		log, _ := os.ReadFile(h.node.writes.logFile)
		return strings.Count(string(log), "PAUSE 'new-shop' command issued") >= times
	})
}

func TestTheHoldOfADatabase(t *testing.T) {
	h := newMigratingHost(t)
	t.Run("survives a restart of PgBouncer", func(*testing.T) {
		h.gate()
		h.killPgBouncer()
		h.awaitPaused(2)
		done := make(chan error, 1)
		go func() {
			conn, err := h.connectTo(h.pooler.Port, "new-shop", "shop", shopPassword)
			if err == nil {
				err = <-h.query(conn)
				conn.Close(context.Background())
			}
			done <- err
		}()
		h.wantBlocked(done)
		h.enter(state.MigrationFollow, spec.SideOrigin)
		h.wantCompleted(done)
	})
	conn := h.shop(h.pooler.Port)
	t.Run("is ignored if it is late", func(*testing.T) {
		late := CutoverHold(h.pooler, h.migration)
		late.Cutover.Serial--
		late.Timeout = time.Hour
		h.awaitSettings()
		if err := h.node.HoldDatabase(t.Context(), late); err != nil {
			t.Error(err)
		}
		h.wantDatabase(conn, originDatabase)
	})
	t.Run("outlasts the hold of all clients", func(*testing.T) {
		h.gate()
		query := h.query(conn)
		h.hold(waitTimeout)
		if err := h.node.Resume(t.Context()); err != nil {
			t.Error(err)
		}
		h.wantBlocked(query)
		h.enter(state.MigrationFollow, spec.SideOrigin)
		h.wantCompleted(query)
	})
	t.Run("reports an open transaction, and times out", func(t *testing.T) {
		tx, err := h.shop(h.pooler.Port).Begin(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		h.enter(state.MigrationGate, spec.SideOrigin)
		hold := CutoverHold(h.pooler, h.migration)
		hold.Wait = 500 * time.Millisecond
		hold.Timeout = 2 * time.Second
		err = h.node.HoldDatabase(t.Context(), hold)
		if err == nil || !strings.Contains(err.Error(), "have not finished") {
			t.Errorf("the open transaction is not reported: %v", err)
		}
		h.wantDatabase(conn, originDatabase)
		if err := tx.Commit(t.Context()); err != nil {
			t.Error(err)
		}
	})
}

func TestAPendingLookupDoesNotContinueOnTheOrigin(t *testing.T) {
	h := newMigratingHost(t)
	h.wantDatabase(h.shop(h.pooler.Port), originDatabase)
	h.enter(state.MigrationFollow, spec.SideCluster)
	pgtest.WaitFor(t, "an undeclared role is looked up", func() bool { return h.admits("app", "secret") })
	h.awaitSettings() // the report no longer counts that login
	h.server.MustStop(t)
	admitted := make(chan bool, 1)
	go func() { admitted <- h.admits("app", "secret") }()
	pgtest.WaitFor(t, "the lookup waits", func() bool { return h.node.writes.report.Load().Waiting > 0 })
	h.enter(state.MigrationFollow, spec.SideOrigin)
	if <-admitted {
		t.Error("an undeclared role is admitted")
	}
	h.awaitSettings()
	h.wantDatabase(h.shop(h.pooler.Port), originDatabase)
	h.wantNoLookupOnOrigin()
}

func TestANewPrimaryDoesNotAbortTransactionsOnAnOrigin(t *testing.T) {
	h := newMigratingHost(t)
	tx, err := h.shop(h.pooler.Port).Begin(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	h.edit(func(rec *state.Record) { // the same server under another name
		a := rec.Assignments["a"]
		rec.Assignments = map[string]state.Assignment{"a": a, "b": a}
		rec.Primary = "b"
	})
	pgtest.WaitFor(t, "the pooler follows", func() bool { return h.node.writes.report.Load().Server == "b" })
	if err := tx.Commit(t.Context()); err != nil {
		t.Error(err)
	}
}

func TestAnOriginIsVerified(t *testing.T) {
	h := newMigratingHost(t)
	conn := h.shop(h.pooler.Port)
	h.migration.Origin.CAFile = "/missing"
	h.enter(state.MigrationFollow, spec.SideOrigin)
	h.awaitSettings()
	h.wantDatabase(conn, originDatabase)
	if len(h.log.about("/missing")) == 0 {
		t.Error("the unreadable file is not reported")
	}
	h.killPgBouncer() // the next one lacks the origin's CA
	h.wantCompleted(h.query(h.mustConnect(h.pooler.Port)))
	go h.admits("shop", shopPassword)
	pgtest.WaitFor(t, "the origin's certificate is rejected", func() bool {
		log, _ := os.ReadFile(h.node.writes.logFile)
		return strings.Contains(string(log), "certificate verify failed")
	})
}
