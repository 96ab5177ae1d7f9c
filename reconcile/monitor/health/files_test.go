package health_test

import (
	"strings"
	"testing"
	"time"

	"github.com/ramhq/ram/reconcile/monitor/health"
	"github.com/ramhq/ram/reconcile/planner"
	"github.com/ramhq/ram/reconcile/reconciletest"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

// summaryOf returns the conditions whose code has a prefix, each as "SEVERITY CODE: MESSAGE".
func summaryOf(rec *state.Record, obs state.Observed, prefix string) string {
	var lines []string
	for _, c := range health.Of(rec, obs, planner.Plan{}, true) {
		if strings.HasPrefix(string(c.Code), prefix) {
			lines = append(lines, string(c.Severity)+" "+string(c.Code)+": "+c.Message)
		}
	}
	return strings.Join(lines, "\n")
}

func TestFilesThatDifferBetweenHostsAreConditions(t *testing.T) {
	w := reconciletest.ConvergedWorld(t, "a b c")
	rec, c := *w.Record, *w.Record.Spec
	rec.Spec = &c
	c.Roles = []spec.Role{{Name: "app", PasswordFile: "/password"}}
	c.Notify = []spec.Notify{{Name: "chat", URLFile: "/url"}, {Name: "page", Command: []string{"/page"}}}
	c.Source = &spec.Source{SSHKeyFile: "/key"}
	rec.PasswordFiles = state.PasswordFiles{"/password": {Current: "2"}}
	// versions are those on a, the primary, and on b and c. "?" is a missing file.
	for _, test := range []struct{ path, versions, want string }{
		{"/password", "222", ""},
		{"/password", "221", "warning file_differs: node c has a copy of /password, the password_file of role app, that differs"},
		{"/password", "122", "error file_differs: node a has an outdated copy"},
		{"/password", "111", "error file_differs: nodes a, b, c have an outdated copy"},
		{"/password", "2?2", "warning file_differs: node b has no usable copy"},
		{"/url", "121", "warning file_differs: /url, the url_file of notify chat, differs between the hosts (a, c / b)"},
		{"/page", "11?", "warning file_differs: node c has no usable copy of /page"},
		{"/key", "123", "info file_differs: /key"},
		{"/removed", "123", ""},
	} {
		obs := w.Observed()
		for i, node := range []string{"a", "b", "c"} {
			view := obs.Nodes[node]
			view.Report.Files = map[string]state.FileVersion{test.path: state.FileVersion(strings.Trim(test.versions[i:i+1], "?"))}
			obs.Nodes[node] = view
		}
		if got := summaryOf(&rec, obs, "file_"); (got == "") != (test.want == "") || !strings.HasPrefix(got, test.want) {
			t.Errorf("%s with the versions %s: got %q, want %q", test.path, test.versions, got, test.want)
		}
	}
}

func TestThePasswordsExpiryIsAConditionBeforeAndAfter(t *testing.T) {
	const day = 24 * time.Hour
	until := time.Date(2030, 1, 1, 0, 0, 0, 0, time.UTC)
	w := reconciletest.ConvergedWorld(t, "a b c")
	for _, test := range []struct {
		applied, now time.Duration // since the expiry
		login        bool
		want         string
	}{
		{-90 * day, -11 * day, true, ""},
		{-90 * day, -9 * day, true, "warning password_expiring"},
		{-90 * day, 0, true, "error password_expired"},
		{-90 * day, day, false, ""},
		{day, 2 * day, true, "warning password_expired"},
	} {
		rec, c := *w.Record, *w.Record.Spec
		c.Roles = []spec.Role{{Name: "app", Login: test.login, ValidUntil: until.Format(time.RFC3339)}}
		rec.Spec = &c
		// A later revision that keeps the time changes nothing.
		rec.History = []state.Revision{{At: until.Add(test.applied), Spec: &c}, {At: until.Add(test.now), Spec: &c}}
		obs := w.Observed()
		obs.Now = until.Add(test.now)
		if got, _, _ := strings.Cut(summaryOf(&rec, obs, "password_exp"), ":"); got != test.want {
			t.Errorf("%+v: got %q", test, got)
		}
	}
}
