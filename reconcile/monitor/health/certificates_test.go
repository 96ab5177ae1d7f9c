package health_test

import (
	"strings"
	"testing"
	"time"

	"github.com/ramhq/ram/reconcile/monitor/status"
	"github.com/ramhq/ram/reconcile/planner"
	"github.com/ramhq/ram/reconcile/reconciletest"
	"github.com/ramhq/ram/reconcile/state"
)

func TestStatusReportsExpiringCertificates(t *testing.T) {
	w := reconciletest.ConvergedWorld(t, "a b c")
	obs := reconciletest.Observe(t, w, "")
	now := time.Date(2026, 1, 31, 12, 0, 0, 0, time.UTC)
	expiring := state.ForClients
	show := func(expires time.Time) status.Status {
		v := obs.Nodes["b"]
		v.Report.CertificateProblem = "/etc/ram/b.crt: it is valid until noon only"
		v.Report.ExpiringCertificate = expiring
		v.Report.Certificates = []state.Certificate{state.NewCertificate(state.ForClients, "/etc/ram/b.crt", expires, now)}
		obs.Nodes["b"] = v
		return status.Of(w.Record, obs, planner.Plan{}, status.RaftStatus{HasQuorum: true})
	}
	s := show(now.Add(time.Hour))
	const want = "node b: /etc/ram/b.crt: it is valid until noon only: replace that file; no restart is needed"
	if got := strings.Join(s.Warnings, "; "); got != want || len(s.Problems()) > 0 {
		t.Errorf("a certificate that expires soon: %q, %q", got, s.Problems())
	}
	s = show(now)
	if got := strings.Join(s.Problems(), "; "); got != "node b: the certificate /etc/ram/b.crt expired on 2026-01-31 12:00:00: replace that file" || !s.Nodes[1].Healthy {
		t.Errorf("an expired certificate: %q", got)
	}
	if len(s.Warnings) > 0 {
		t.Errorf("a warning repeats the expiry: %q", s.Warnings)
	}
	expiring = ""
	if s = show(now); len(s.Warnings) != 1 {
		t.Errorf("an expired certificate hides another problem of its file: %q", s.Warnings)
	}
}
