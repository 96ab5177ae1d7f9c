package httpapi

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/ramhq/ram/cmd/internal/api"
	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/state"
)

func TestHealthChecksMatchPatroni(t *testing.T) {
	primary := LocalState{Health: api.Health{Role: state.RolePrimary, Running: true, Tags: map[string]string{"rack": "r1"}}}
	synchronous := LocalState{Health: api.Health{Role: state.RoleStandby, Running: true, Sync: true, Lag: pg.MB}}
	synchronous.Facts.Report.Server = pg.Server{State: pg.ServerRunning, Recovery: true, Receiver: &pg.WALReceiver{Status: "streaming"}}
	standby := LocalState{Health: api.Health{Role: state.RoleStandby, Running: true, Lag: 20 * pg.MB, Tags: map[string]string{"rack": "r1"}}}
	reserved := LocalState{Health: api.Health{Role: state.RoleStandby, Running: true, Tags: map[string]string{"noloadbalance": "true"}}}
	stopped := LocalState{Health: api.Health{Role: state.RoleUnknown}}
	witness := LocalState{Health: api.Health{Role: state.RoleWitness}}
	for _, test := range []struct {
		paths string
		want  string // statuses for the nodes above, in that order
	}{
		{"/ /primary /leader /read-write /master", "200 503 503 503 503 503"},
		{"/replica /standby", "503 200 200 503 503 503"},
		{"/replica?lag=16MB /replica?lag=16777216", "503 200 503 503 503 503"},
		{"/replica?lag=x", "400 400 400 400 400 400"},
		{"/replica?tag_rack=r1", "503 503 200 503 503 503"},
		{"/replica?replication_state=streaming", "503 200 503 503 503 503"},
		{"/read-only", "200 200 200 503 503 503"},
		{"/read-only?lag=16MB /read-only?replication_state=streaming", "200 200 503 503 503 503"},
		{"/sync /synchronous /quorum", "503 200 503 503 503 503"},
		{"/async /asynchronous", "503 503 200 503 503 503"},
		{"/read-only-sync /read-only-synchronous /read-only-quorum", "200 200 503 503 503 503"},
		{"/standby-leader /standby_leader", "503 503 503 503 503 503"},
		{"/health /readiness", "200 200 200 200 503 200"},
		{"/liveness", "200 200 200 200 200 200"},
		{"/other", "404 404 404 404 404 404"},
	} {
		for path := range strings.FieldsSeq(test.paths) {
			for _, method := range []string{http.MethodGet, http.MethodHead, http.MethodOptions} {
				var got []string
				for _, h := range []LocalState{primary, synchronous, standby, reserved, stopped, witness} {
					w := httptest.NewRecorder()
					s := &Server{Local: fixed(h), Access: &recorder{}, Forward: &recorder{}, Audit: &recorder{}}
					s.Handler().ServeHTTP(w, httptest.NewRequest(method, path, nil))
					got = append(got, fmt.Sprint(w.Code))
				}
				if got := strings.Join(got, " "); got != test.want {
					t.Errorf("%s %s: %s, want %s", method, path, got, test.want)
				}
			}
		}
	}
}

// A load balancer would close all sessions of a primary that it considers down.
func TestFullDiskFailsOnlyTheHealthEndpoint(t *testing.T) {
	for path, want := range map[string]int{"/health": http.StatusServiceUnavailable, "/primary": http.StatusOK, "/read-only": http.StatusOK, "/readiness": http.StatusOK} {
		w := httptest.NewRecorder()
		full := LocalState{Health: api.Health{Role: state.RolePrimary, Running: true, Reason: "only 1 MB free"}}
		s := &Server{Local: fixed(full), Access: &recorder{}, Forward: &recorder{}, Audit: &recorder{}}
		s.Handler().ServeHTTP(w, httptest.NewRequest(http.MethodGet, path, nil))
		if w.Code != want || !strings.Contains(w.Body.String(), `"reason":"only 1 MB free"`) {
			t.Errorf("%s: %d, want %d: %s", path, w.Code, want, w.Body)
		}
	}
}

func TestUnknownLagFailsTheLagCondition(t *testing.T) {
	for path, want := range map[string]int{"/replica": http.StatusOK, "/replica?lag=16MB": http.StatusServiceUnavailable} {
		w := httptest.NewRecorder()
		cutOff := LocalState{Health: api.Health{Role: state.RoleStandby, Running: true, LagUnknown: true}}
		s := &Server{Local: fixed(cutOff), Access: &recorder{}, Forward: &recorder{}, Audit: &recorder{}}
		s.Handler().ServeHTTP(w, httptest.NewRequest(http.MethodGet, path, nil))
		if w.Code != want {
			t.Errorf("%s: %d, want %d", path, w.Code, want)
		}
	}
}

func fixed(local LocalState) func() LocalState { return func() LocalState { return local } }
