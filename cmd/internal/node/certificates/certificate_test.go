package certificates

import (
	"errors"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/ramhq/ram/cmd/internal/base/logs"
	"github.com/ramhq/ram/cmd/internal/base/transport"
	"github.com/ramhq/ram/cmd/internal/node/local"
	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/pgtest"
	"github.com/ramhq/ram/reconcile/config/pgconf"
	"github.com/ramhq/ram/reconcile/nodeplan"
	"github.com/ramhq/ram/reconcile/state"
)

// A SQL superuser controls both the server's reported listen address and its certificate file.
func TestSuperusersDoNotChooseTheNamesInACertificate(t *testing.T) {
	ca := func(letter string) *transport.CA {
		a, err := transport.NewCA([]byte(strings.Repeat(letter, 64)))
		if err != nil {
			t.Fatal(err)
		}
		return a
	}
	ours, previous, foreign := ca("a"), ca("b"), ca("c")
	for _, c := range []struct {
		rule     string
		listens  string
		signer   *transport.CA // of the certificate that the server has
		contains []string
		want     []string
	}{
		{"the host and the node", "10.0.0.1", ours, []string{"10.0.0.1", "a"}, []string{"10.0.0.1", "a"}},
		{"the previous address, while the node moves", "10.0.0.9", ours, []string{"10.0.0.9", "a"}, []string{"10.0.0.1", "a", "10.0.0.9"}},
		{"while the CA is being replaced", "10.0.0.9", previous, []string{"10.0.0.9", "a"}, []string{"10.0.0.1", "a", "10.0.0.9"}},
		{"never the address of another node", "10.0.0.2", ours, []string{"10.0.0.1", "a"}, []string{"10.0.0.1", "a"}},
		{"never a name from a forged certificate", "10.0.0.2", foreign, []string{"10.0.0.2", "a"}, []string{"10.0.0.1", "a"}},
	} {
		current, err := c.signer.IssueServer(c.contains, time.Now(), transport.Replaced{})
		if err != nil {
			t.Fatal(err)
		}
		observed := nodeplan.HostState{Server: pg.Server{Settings: map[string]string{pgconf.ListenSetting: c.listens}}}
		m := &Keeper{env: local.Environment{Node: "a"}, latest: &local.Latest{}}
		m.env.Repositories.Record = func() *state.Record { return &state.Record{} }
		m.latest.SetObservation(observed)
		m.certificateFile.names = current.NamesSignedBy(ours, previous)
		if diff := cmp.Diff(c.want, m.certificateNames(state.Assignment{Config: state.Config{Server: state.Server{Host: "10.0.0.1"}}})); diff != "" {
			t.Errorf("%s (-want +got):\n%s", c.rule, diff)
		}
	}
}

func TestCertificateWarningsEndWithTLS(t *testing.T) {
	inst := pgtest.New(t, "a").Instance
	synctest.Test(t, func(t *testing.T) {
		k := NewKeeper(local.Environment{Warnings: &logs.Warnings{}}, nil)
		k.status.Store(&status{expiryWarning: "server.crt expires tomorrow"})
		k.warnOfRenewal(errors.New("no space left on device"))
		time.Sleep(time.Minute)
		for _, a := range []state.Assignment{{Config: state.Config{TLS: state.TLSRequired}}, {Config: state.Config{TLS: state.TLSOff}}} {
			k.Update(inst, &state.Record{}, a, nodeplan.HostState{})
			var r state.Report
			k.AddToReport(&r)
			if want := a.TLS != state.TLSOff; (r.CertificateProblem != "") != want || (k.env.Warnings.Lasting() != nil) != want {
				t.Errorf("with TLS %v: problem %q, warnings %v", a.TLS, r.CertificateProblem, k.env.Warnings.Lasting())
			}
		}
	})
}

// A rotation discards the previous CA when every node has reported the version of the new one.
func TestVersionIsUnknownBeforeTheFirstAssignment(t *testing.T) {
	inst := pgtest.New(t, "a").Instance
	rec := &state.Record{Rotation: state.Rotation{Version: 2}}
	for _, c := range []struct {
		rule   string
		serial uint64
		server pg.ServerState
		want   uint64
	}{
		{"a running server may present a certificate of the previous CA", 0, pg.ServerRunning, 0},
		{"a stopped server receives a certificate when it starts", 0, pg.ServerStopped, 2},
		{"a server that is assigned no TLS needs none", 1, pg.ServerRunning, 2},
	} {
		k := NewKeeper(local.Environment{Warnings: &logs.Warnings{}}, nil)
		k.Update(inst, rec, state.Assignment{Serial: c.serial}, nodeplan.HostState{Server: pg.Server{State: c.server}})
		if got := k.Version(); got != c.want {
			t.Errorf("%s: version %d, want %d", c.rule, got, c.want)
		}
	}
}
