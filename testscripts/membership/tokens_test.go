package membership

import (
	"encoding/json"
	"net/http"
	"net/url"
	"strings"
	"testing"
	"time"

	"github.com/ramhq/ram/reconcile/state/access"
	"github.com/ramhq/ram/testscripts/harness/cluster"
)

// auditPart is a response of /audit: the entries after the requested times, and the time of each node's latest entry.
type auditPart struct {
	Entries []cluster.AuditLine
	Latest  map[string]time.Time
}

func auditAfter(t *testing.T, c *cluster.Cluster, latest map[string]time.Time) (part auditPart) {
	t.Helper()
	query := url.Values{}
	for node, at := range latest {
		query.Add("latest", node+"="+at.Format(time.RFC3339Nano))
	}
	if err := c.Get(c.Leader(), "/audit?"+query.Encode(), &part); err != nil {
		t.Fatal(err)
	}
	return part
}

// tokensHaveRoles creates tokens and uses them on every node, including for requests forwarded to the leader.
func tokensHaveRoles(c *cluster.Cluster) func(t *testing.T) {
	return func(t *testing.T) {
		viewer := c.CreateToken("create", "eve", "--role", "viewer")
		operator := c.CreateToken("create", "oscar", "--role", "operator", "--expires", "90d")
		leader := c.Leader()
		for _, node := range c.Running() {
			rejected := func(token, method, path, want string) {
				t.Helper()
				err := c.RequestAs(token, node, method, path, struct{}{}, nil)
				if err == nil || !strings.Contains(err.Error(), want) {
					t.Errorf("node %s, %s %s: %v, want %q", node, method, path, err, want)
				}
			}
			rejected(viewer, http.MethodPost, "/reload",
				"403 Forbidden: this needs a token with the role operator, and token eve has the role viewer")
			rejected(operator, http.MethodGet, "/credentials", "the role admin, and token oscar has the role operator")
			rejected(operator, http.MethodPost, "/tokens/create", "the role admin")
			lossy := c.RequestAs(operator, node, http.MethodPost, "/failover", map[string]bool{"accept_data_loss": true}, nil)
			if lossy == nil || !strings.Contains(lossy.Error(), "accepting a loss of data needs a token with the role admin") {
				t.Errorf("node %s, a failover with loss by an operator: %v", node, lossy)
			}
			if err := c.RequestAs(viewer, node, http.MethodGet, "/status", nil, nil); err != nil {
				t.Errorf("node %s does not let a viewer read: %v", node, err)
			}
		}
		if r := c.CtlAs(viewer, "status"); r.Code != 0 {
			t.Errorf("ramctrl does not work with a new token: %s", r)
		}
		r := c.CtlAs(viewer, "plan", c.SpecFile(leader))
		if r.Code != 0 || !strings.Contains(r.String(), "host checks were skipped: that needs a token with the role admin") {
			t.Errorf("plan with a viewer's token: %s", r)
		}
		if r := c.CtlAs(viewer, "reload"); r.Code != 1 || !strings.Contains(r.Stderr, "the role operator") {
			t.Errorf("reload with a viewer's token: %s", r)
		}
		before := auditAfter(t, c, nil)
		if r := c.CtlAs(operator, "reload"); r.Code != 0 {
			t.Errorf("an operator cannot reload: %s", r)
		}
		got := auditAfter(t, c, before.Latest).Entries
		if len(got) != 2 || got[0].Path != "/api/v1/audit" || got[1].Path != "/api/v1/reload" || got[1].Who != "oscar" ||
			got[1].By == "" {
			t.Errorf("after one query and a reload, the audit logs have %+v", got)
		}
		// The leader records the caller and its address, even for a forwarded request.
		for i := range 2 {
			leader = c.Leader() // a busy machine may have caused an election
			node := []string{leader, cluster.Except(c.Running(), leader)[0]}[i]
			sendWithForgedClient(t, c, node, operator)
			lines := c.Audited("oscar")
			last := lines[len(lines)-1]
			forwarded := strings.HasPrefix(last.Client, "127.")
			if last.Node != leader || last.Path != "/api/v1/switchover/cancel" || forwarded != (node != leader) ||
				!forwarded && last.Client != "" {
				t.Errorf("the request went to node %s, and the leader is %s: the audit log has %+v", node, leader, last)
			}
		}
		rejections := map[string]bool{}
		for _, l := range c.Audited("eve") {
			if l.Status == http.StatusForbidden {
				rejections[l.Node] = true
			}
		}
		if len(rejections) != len(c.Running()) {
			t.Errorf("these nodes audited the rejection of a viewer: %v", rejections)
		}

		next := c.CreateToken("rotate", "oscar", "--keep-old", "1h")
		c.CtlOK("token", "revoke", "eve")
		for _, node := range c.Running() {
			for name, token := range map[string]string{"old": operator, "new": next} {
				if err := c.RequestAs(token, node, http.MethodGet, "/status", nil, nil); err != nil {
					t.Errorf("node %s rejects the %s token after a rotation: %v", node, name, err)
				}
			}
			err := c.RequestAs(viewer, node, http.MethodGet, "/status", nil, nil)
			if err == nil || !strings.Contains(err.Error(), "token eve was revoked") {
				t.Errorf("node %s, with a revoked token: %v", node, err)
			}
		}
		if r := c.CtlAs(viewer, "status"); r.Code != 1 || !strings.Contains(r.Stderr, "token eve was revoked") {
			t.Errorf("ramctrl with a revoked token: %s", r)
		}
		list := c.CtlOK("token", "list")
		if !strings.Contains(list, "admin.token") || !strings.Contains(list, "oscar") || strings.Contains(list, "\neve") {
			t.Errorf("the list of tokens:\n%s", list)
		}
		c.CtlFails([]string{"ramctrl secrets rotate"}, "token", "revoke", "admin.token")
		hashIsSecret(t, c, next)
		c.CtlOK("token", "revoke", "oscar")
	}
}

// sendWithForgedClient sends a request that falsely claims to have been forwarded by another ramd.
func sendWithForgedClient(t *testing.T, c *cluster.Cluster, node, token string) {
	t.Helper()
	r, err := http.NewRequestWithContext(t.Context(), http.MethodPost, "http://"+c.Addr(node)+"/api/v1/switchover/cancel",
		strings.NewReader("{}"))
	if err != nil {
		t.Fatal(err)
	}
	r.Header.Set("Authorization", "Bearer "+token)
	r.Header.Set("X-Ram-Client", "203.0.113.7:1")
	response, err := http.DefaultClient.Do(r)
	if err != nil {
		t.Fatal(err)
	}
	response.Body.Close()
}

// hashIsSecret checks that no read request reveals a token's hash, which would allow a ramd to be impersonated.
func hashIsSecret(t *testing.T, c *cluster.Cluster, token string) {
	t.Helper()
	secret, ca, _ := strings.Cut(token, ".")
	for _, path := range []string{"/observed", "/tokens", "/events", "/status", "/nodes"} {
		var data json.RawMessage
		if err := c.Get(c.Leader(), path, &data); err != nil {
			t.Fatal(err)
		}
		if text := string(data); strings.Contains(text, access.HashOf(secret)) || strings.Contains(text, ca) ||
			strings.Contains(text, `"hash"`) {
			t.Errorf("%s reveals the stored hash of a token", path)
		}
	}
}

// checkAuditReportsMissingNode reads the audit logs while the ramd of a node is down.
func checkAuditReportsMissingNode(t *testing.T, c *cluster.Cluster, down string) {
	t.Helper()
	r := c.Ctl("audit", "--since", "1h")
	if r.Code != 0 || !strings.Contains(r.Stderr, "the entries of node "+down+" are missing") ||
		!strings.Contains(r.Stdout, "admin.token") {
		t.Errorf("while node %s is down: %s", down, r)
	}
}
