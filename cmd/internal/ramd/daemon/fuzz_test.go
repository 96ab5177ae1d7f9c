package daemon

import (
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/rs/zerolog"

	"github.com/ramhq/ram/cmd/internal/api"
	"github.com/ramhq/ram/cmd/internal/cluster/peer"
	"github.com/ramhq/ram/cmd/internal/server/httpapi"
)

// FuzzRequestsWithoutAToken sends unauthenticated requests to the API port of a member. Only public endpoints may
// succeed, and no request may change the cluster state, reveal a secret, or cost out of proportion to its size.
func FuzzRequestsWithoutAToken(f *testing.F) {
	member, _ := openTwo(f)
	form(f, member)
	audit, err := openAudit(filepath.Join(f.TempDir(), "audit.log"))
	if err != nil {
		f.Fatal(err)
	}
	d := &Daemon{log: zerolog.Nop(), audit: audit}
	d.start = member.joiner.start
	member.apiHandler = (&httpapi.Server{
		Backend: member.backend, Access: tokenHolders{member.store.Record}, Forward: member.link, Audit: audit,
		Local: member.health.localState,
	}).Handler()
	d.membership.Store(member)
	handler, rec := d.requestHandler(), member.store.Record()

	f.Add("GET", "/api/v1/status", "Bearer x", "")
	f.Add("HEAD", "/api/v1/backups/"+strings.Repeat("<", 3000), "Basic YTpi", "")
	f.Add("POST", "/api/v1/apply", "", `{"spec":{"name":"demo"}}`)
	f.Add("GET", "/replica?lag=16MB&tag_x=%zz", "", "")
	f.Add("GET", peer.PathNodeInfo, "", "")
	f.Add("POST", peer.PathJoin, "", `{"cluster":"demo","node":"b","incarnation":"x","nonce":"y"}`)
	f.Add("POST", peer.PathBootstrap, "", `{"cluster":"demo","founder":"a","voters":["a","b"],"identity":{"cluster_id":"x","peer_token":"y"}}`)
	f.Add("POST", peer.PathReport, "Bearer ", `{"node":"b"}`)
	f.Add("POST", "/internal/v1/../v1//report", "", "{}")
	f.Fuzz(func(t *testing.T, method, target, authorization, body string) {
		r, err := http.NewRequestWithContext(t.Context(), method, "http://127.0.0.1:8080", strings.NewReader(body))
		if err != nil || !strings.HasPrefix(target, "/") {
			return
		}
		if r.URL, err = r.URL.Parse(target); err != nil || r.URL.Host != "127.0.0.1:8080" {
			return
		}
		r.Header.Set("Authorization", authorization)
		before := size(t, audit.path)
		w := httptest.NewRecorder()
		handler.ServeHTTP(w, r)
		resp := w.Body.String()
		isPublic := r.URL.Path == peer.PathNodeInfo || !strings.HasPrefix(r.URL.Path, api.Prefix) && !strings.HasPrefix(r.URL.Path, peer.Prefix)
		if w.Code == http.StatusOK && !isPublic {
			t.Errorf("%s %q succeeds: %s", method, target, resp)
		}
		for _, secret := range []string{rec.Secrets.AdminToken, rec.Secrets.PeerToken, rec.Secrets.Superuser, rec.Secrets.Replication} {
			if strings.Contains(resp, secret) {
				t.Errorf("%s %q returns a secret", method, target)
			}
		}
		if sent := len(method) + len(target) + len(body); len(resp) > 6*sent+4000 {
			t.Errorf("%s %q: the response has %d bytes", method, target, len(resp))
		}
		if grown := size(t, audit.path) - before; grown > 4096 {
			t.Errorf("%s %q: audit.log grows by %d bytes", method, target, grown)
		}
		if member.store.Record() != rec {
			t.Errorf("%s %q changes the cluster state", method, target)
		}
	})
}

func size(t *testing.T, path string) int64 {
	t.Helper()
	info, err := os.Stat(path)
	if err != nil {
		t.Fatal(err)
	}
	return info.Size()
}
