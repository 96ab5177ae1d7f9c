package faults

import (
	"encoding/pem"
	"fmt"
	"io"
	"net"
	"net/http/httptest"
	"net/url"
	"os"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/ramhq/ram/pg/pgtest"
	"github.com/ramhq/ram/pg/pgtest/testenv"
	"github.com/ramhq/ram/testscripts/harness/cluster"
)

// The columns of the guide's table of errors.
const (
	inSwitchover = "in a switchover"
	ifHostIsLost = "if the primary's host is lost"
)

// TestFaultsFrameworks executes the guide to frameworks, on a cluster with the spec of ramctrl init. It is nightly because
// it installs and starts five runtimes, and waits for their timeouts. Each commit runs TestDrivers and TestFaultsEndpoint.
func TestFaultsFrameworks(t *testing.T) {
	testenv.Nightly(t)
	Need(t)
	apps := installApplications(t)
	t.Parallel()
	f := &frameworks{Cluster: NewBridged(t, threeNodes, Relaxed), apps: apps}
	text, err := os.ReadFile("../../examples/guides/frameworks.md")
	f.must(err)
	f.guide = frameworksGuide(text)
	f.host = f.network.newHost(t, "applications", 100)
	for i, a := range apps {
		a.host, a.port = f.host, 8000+i
	}
	f.formFromInit()
	ca := filepath.Join(filepath.Dir(f.TokenFile("a")), "ca.crt")

	f.Part("a server of another CA is rejected", func(t *testing.T) {
		f.checkRejected(VirtualAddress, writeOtherCA(t), `certificate verify failed|unable to verify|self-signed|`+
			`unable to get local issuer|PKIX path|unknown authority`)
	})
	f.Part("a server with another name is rejected", func(*testing.T) {
		f.checkRejected(f.forwardToEndpoint(), ca, `does not match host name|ALTNAME_INVALID|could not be verified|`+
			`certificate is valid for`)
	})
	dir := t.TempDir()
	for _, a := range apps {
		a.configure(t, f.guide, dir, VirtualAddress, ca)
		if output, err := a.runMigrations(t.Context()); err != nil {
			t.Fatalf("the migrations of %s: %v\n%s", a.framework, err, output)
		}
		f.ExecIn(f.Primary(), a.service(), fmt.Sprintf(holdingTriggers, a.table))
		a.start(t)
	}
	f.awaitServing()

	f.Part("a switchover", func(*testing.T) {
		primary := f.awaitStablePrimary()
		f.useSeveralConnections(primary)
		running := f.holdBeforeCommit(primary)
		f.CtlOK("switchover", "--auto-approve")
		f.checkFailed(running, f.errorsOfGuide(inSwitchover))
		f.awaitEndpoint(primary)
		f.checkRows(running, 0)
		f.useSeveralConnections(f.Primary()) // some have been idle since before the switchover
	})
	f.Part("a lost host", func(t *testing.T) {
		primary := f.awaitStablePrimary()
		running := f.holdBeforeCommit(primary)
		committing := f.commitWithoutResponse(primary)
		f.Net.Cut(primary)
		want := f.errorsOfGuide(ifHostIsLost)
		f.checkFailed(running, want)
		cluster.CheckContains(t, string(f.guide), "Only Knex has another error, which begins with `COMMIT`")
		want["Knex"] = "COMMIT with a code"
		f.checkFailed(committing, want)
		f.awaitServing()
		f.awaitEndpoint(primary)
		f.checkRows(running, 0)
		f.checkRows(committing, 1)
		f.Repair()
	})
	f.Part("a lost host, and no reset arrives", func(*testing.T) {
		primary := f.awaitStablePrimary()
		running := f.holdBeforeCommit(primary)
		f.Net.Cut(primary, f.host.Name)
		f.checkFailed(running, f.errorsOfGuide(ifHostIsLost))
		f.Net.Repair(f.host.Name)
		f.awaitServing()
		f.awaitEndpoint(primary)
		f.checkRows(running, 0)
		f.Repair()
	})
}

// frameworks is a cluster with the applications of the guide.
type frameworks struct {
	*Cluster
	guide frameworksGuide
	apps  []*application
	// host runs the applications. It is not the test's client, so that its connections can fail separately.
	host *Host
	// names counts the results of newName.
	names int
}

// formFromInit forms the cluster with the spec of ramctrl init, and adds a service for each application.
func (f *frameworks) formFromInit() {
	f.T().Helper()
	installed, err := pgtest.Installed()
	f.must(err)
	_, repository := cluster.EmptyRepository(f.T())
	dir := f.clientFile("databases")
	f.CtlOK("init", dir, "--name", cluster.Name, "--hosts", f.Host("a")+","+f.Host("b")+","+f.Host("c"),
		"--zones", "north,south,west", "--postgres", strconv.Itoa(installed.Major), "--memory", "1GB", "--cpus", "1",
		"--disk", "50GB", "--clients", f.host.Addr.String()+"/32", "--endpoint", VirtualAddress, "--backup-url", repository)
	file, secrets := filepath.Join(dir, cluster.Name+".hcl"), filepath.Join(dir, "secrets", cluster.Name)
	read := func() string {
		text, err := os.ReadFile(file)
		f.must(err)
		// The test needs its own session, and timeouts that suit a busy machine. The playbook would install the secrets.
		return strings.NewReplacer(
			"hba = [", fmt.Sprintf("hba = [\n\"hostssl all all %s/32 scram-sha-256\",", f.Client.Addr),
			"  archive {", Relaxed.block()+"  archive {",
			"/etc/ram/", secrets+"/",
		).Replace(string(text))
	}
	f.CtlOK("backup", "keygen", "--out", filepath.Join(secrets, "backup.key"))
	f.SetSpec(read())
	f.Form()
	for _, a := range f.apps {
		uri, err := url.Parse(strings.TrimSpace(f.CtlOK("spec", "add-service", a.service(), file)))
		f.must(err)
		a.password, _ = uri.User.Password()
	}
	f.Apply(read())
	f.awaitEndpoint()
}

// awaitEndpoint waits until a node other than the given ones serves the endpoint, and the applications' host reaches it.
func (f *frameworks) awaitEndpoint(except ...string) {
	f.T().Helper()
	f.awaitHolder(except...)
	f.Until("the endpoint accepts a connection", func() bool {
		conn, err := f.host.Dial(f.T().Context(), "tcp", net.JoinHostPort(VirtualAddress, "5432"))
		if err != nil {
			return false
		}
		conn.Close()
		return true
	})
}

// writeOtherCA returns the path of a valid CA certificate that is not the cluster's.
func writeOtherCA(t *testing.T) string {
	server := httptest.NewTLSServer(nil)
	defer server.Close()
	path := filepath.Join(t.TempDir(), "ca.crt")
	cluster.WriteFile(t, path, string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: server.Certificate().Raw})))
	return path
}

// forwardToEndpoint returns an address that leads to the primary until the test ends, but is not in its certificate.
func (f *frameworks) forwardToEndpoint() string {
	address, ctx := f.host.Addr.String(), f.T().Context()
	listener, err := f.host.Listen(net.JoinHostPort(address, "5432"))
	f.must(err)
	f.T().Cleanup(func() { listener.Close() })
	forward := func(client net.Conn) {
		defer client.Close()
		server, err := f.host.Dial(ctx, "tcp", net.JoinHostPort(VirtualAddress, "5432"))
		if err != nil {
			return
		}
		go func() {
			_, _ = io.Copy(server, client)
			server.Close()
		}()
		_, _ = io.Copy(client, server)
	}
	go func() {
		for {
			client, err := listener.Accept()
			if err != nil {
				return
			}
			go forward(client)
		}
	}()
	return address
}

// checkRejected checks that the migrations of each application fail, with output that matches the pattern reason.
func (f *frameworks) checkRejected(address, caFile, reason string) {
	t := f.T()
	t.Helper()
	dir := t.TempDir()
	for _, a := range f.apps {
		a.configure(t, f.guide, dir, address, caFile)
		output, err := a.runMigrations(t.Context())
		if err == nil || !regexp.MustCompile(reason).MatchString(output) {
			t.Errorf("the migrations of %s ended with the error %v, want one that matches %q:\n%s", a.framework, err, reason, output)
		}
	}
}

// holdingTriggers let the test stop an application's transaction, by the name that it inserts into a table:
//
//   - "running-" and serverID: the insertion never ends on that server. A repetition on another one would succeed.
//   - "committing-" and any text: COMMIT waits for an advisory lock.
const holdingTriggers = `
CREATE FUNCTION hold_statement() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN
	PERFORM pg_sleep(86400) WHERE NEW.name = 'running-' || ` + serverID + `;
	RETURN NULL;
END $$;
CREATE TRIGGER hold_statement AFTER INSERT ON %s FOR EACH ROW EXECUTE FUNCTION hold_statement();

CREATE FUNCTION hold_commit() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN
	PERFORM pg_advisory_xact_lock_shared(1) WHERE starts_with(NEW.name, 'committing-');
	RETURN NULL;
END $$;
CREATE CONSTRAINT TRIGGER hold_commit AFTER INSERT ON %[1]s INITIALLY DEFERRED FOR EACH ROW EXECUTE FUNCTION hold_commit()`

// serverID is an expression whose value differs among all servers, and changes with a restart.
const serverID = `(extract(epoch FROM pg_postmaster_start_time()) * 1000000)::bigint::text`

// requests are one request to each application, for the same name.
type requests struct {
	name string
	// outcomes are in the order of the applications.
	outcomes []<-chan string
}

func (f *frameworks) newName(prefix string) string {
	f.names++
	return fmt.Sprintf("%s-%d", prefix, f.names)
}

func (f *frameworks) send(name string) requests {
	r := requests{name: name}
	for _, a := range f.apps {
		r.outcomes = append(r.outcomes, a.store(f.T().Context(), name))
	}
	return r
}

// outcome waits for the end of a request. The limit exceeds the timeouts that the guide states, and is far below those
// of the kernel.
func (f *frameworks) outcome(a *application, request <-chan string) string {
	f.T().Helper()
	select {
	case outcome := <-request:
		return outcome
	case <-time.After(2 * cluster.Timeout):
		f.T().Fatalf("%s does not respond\n%s", a.framework, f.Dump())
		return ""
	}
}

// awaitServing waits until each application has stored a name.
func (f *frameworks) awaitServing() {
	f.T().Helper()
	for _, a := range f.apps {
		f.Until(a.framework+" stores a name", func() bool {
			return f.outcome(a, a.store(f.T().Context(), f.newName("item"))) == stored
		})
	}
}

// awaitWaiting waits until each request waits in PostgreSQL, for an event of pg_stat_activity.
func (f *frameworks) awaitWaiting(primary, event string, all ...requests) {
	f.T().Helper()
	for i, a := range f.apps {
		f.Until(fmt.Sprintf("%d sessions of %s wait for %s", len(all), a.framework, event), func() bool {
			for _, r := range all {
				if len(r.outcomes[i]) > 0 {
					f.T().Fatalf("%s has ended its request for %s early: %s", a.framework, r.name, <-r.outcomes[i])
				}
			}
			const query = "SELECT pid::text FROM pg_stat_activity WHERE usename = $1 AND wait_event = $2"
			return len(f.Query(primary, query, a.service(), event)) == len(all)
		})
	}
}

// holdBeforeCommit returns requests whose transactions have inserted their rows, and wait for that statement's result.
func (f *frameworks) holdBeforeCommit(primary string) requests {
	f.T().Helper()
	r := f.send("running-" + f.Query(primary, "SELECT "+serverID)[0])
	f.awaitWaiting(primary, "PgSleep", r)
	time.Sleep(2 * time.Second) // the offset of the fault: the holder's heartbeats have listed the connections
	return r
}

// holdCommits sends count requests to each application, and returns when all wait in COMMIT. release lets them finish.
func (f *frameworks) holdCommits(primary string, count int) (all []requests, release func()) {
	f.T().Helper()
	ctx := f.T().Context()
	var unlocks []func()
	for _, a := range f.apps {
		conn := f.ConnectTo(primary, a.service())
		_, err := conn.Exec(ctx, "SELECT pg_advisory_lock(1)")
		f.must(err)
		unlocks = append(unlocks, func() { f.must(conn.Close(ctx)) })
	}
	for range count {
		all = append(all, f.send(f.newName("committing")))
	}
	f.awaitWaiting(primary, "advisory", all...)
	return all, func() {
		for _, unlock := range unlocks {
			unlock()
		}
	}
}

// useSeveralConnections checks that simultaneous requests succeed without a retry. They leave idle connections behind.
func (f *frameworks) useSeveralConnections(primary string) {
	f.T().Helper()
	all, release := f.holdCommits(primary, 3) // Django has three threads
	release()
	for _, r := range all {
		for i, a := range f.apps {
			if got := f.outcome(a, r.outcomes[i]); got != stored {
				f.T().Errorf("%s has not stored %s: %s", a.framework, r.name, got)
			}
		}
		f.checkRows(r, 1)
	}
}

// commitWithoutResponse returns requests whose transactions are committed and replicated. All packets from the primary
// to the applications are dropped from before the response to COMMIT.
func (f *frameworks) commitWithoutResponse(primary string) requests {
	f.T().Helper()
	all, release := f.holdCommits(primary, 1)
	time.Sleep(2 * time.Second) // the offset of the fault, as in holdBeforeCommit
	f.Net.CutOneWay(primary, f.host.Name)
	release()
	for _, a := range f.apps {
		// A row becomes visible only after a standby has confirmed it.
		f.Until("the commit of "+a.framework+" is visible", func() bool { return f.countRows(primary, a, all[0].name) == 1 })
	}
	return all[0]
}

// errorsOfGuide returns a column of the guide's table, by framework.
func (f *frameworks) errorsOfGuide(column string) map[string]string {
	f.T().Helper()
	errors := map[string]string{}
	for _, a := range f.apps {
		errors[a.framework] = f.guide.errorOf(f.T(), a.framework, column)
	}
	return errors
}

// checkFailed waits for the end of requests, and compares their errors with want, which is by framework.
func (f *frameworks) checkFailed(r requests, want map[string]string) {
	f.T().Helper()
	start := time.Now()
	for i, a := range f.apps {
		got := f.outcome(a, r.outcomes[i])
		f.T().Logf("%s, %s: %s within %s", a.framework, r.name, got, time.Since(start).Round(time.Second))
		if got != want[a.framework] {
			f.T().Errorf("the outcome of %s for %s is %q, but the guide has %q", a.framework, r.name, got, want[a.framework])
		}
	}
}

// checkRows checks how often the primary has the name of requests.
func (f *frameworks) checkRows(r requests, want int) {
	f.T().Helper()
	for _, a := range f.apps {
		if got := f.countRows(f.Primary(), a, r.name); got != want {
			f.T().Errorf("%s has %d rows for %s, want %d", a.framework, got, r.name, want)
		}
	}
}

func (f *frameworks) countRows(node string, a *application, name string) (count int) {
	f.T().Helper()
	ctx, conn := f.T().Context(), f.ConnectTo(node, a.service())
	defer conn.Close(ctx)
	f.must(conn.QueryRow(ctx, "SELECT count(*) FROM "+a.table+" WHERE name = $1", name).Scan(&count))
	return count
}
