package cluster

import (
	"context"
	"encoding/json"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/ramhq/ram/pg"
)

// Secrets contains the cluster secrets stored on a node's disk.
type Secrets struct{ Admin, Peer, Superuser, Replication string }

// Secrets returns the current secrets of a cluster that has the running nodes a and b.
func (c *Cluster) Secrets() Secrets {
	c.t.Helper()
	var identity struct {
		PeerToken string `json:"peer_token"`
	}
	var superuser struct{ Password string }
	text, err := os.ReadFile(filepath.Join(c.StateDir("b"), "identity.json"))
	if err == nil {
		err = json.Unmarshal(text, &identity)
	}
	if err == nil {
		err = c.Get("a", "/credentials", &superuser)
	}
	if err != nil {
		c.t.Fatal(err)
	}
	text, err = os.ReadFile(filepath.Join(c.StateDir("b"), "run", "password"))
	if err != nil {
		c.t.Fatal(err)
	}
	fields := strings.Split(strings.TrimSpace(string(text)), ":")
	return Secrets{c.Token(), identity.PeerToken, superuser.Password, fields[len(fields)-1]}
}

// Accepted returns the names of the secrets that primary a accepts.
func (s Secrets) Accepted(t testing.TB, c *Cluster) (valid []string) {
	t.Helper()
	r, err := http.NewRequestWithContext(t.Context(), http.MethodGet, "http://"+c.Addr("a")+"/api/v1/status", nil)
	if err != nil {
		t.Fatal(err)
	}
	r.Header.Set("Authorization", "Bearer "+s.Admin)
	response, err := http.DefaultClient.Do(r)
	if err != nil {
		t.Fatal(err)
	}
	response.Body.Close()
	if response.StatusCode != http.StatusUnauthorized {
		valid = append(valid, "admin token")
	}
	// A peer token is never sent, so it cannot be tested with a request. A member derives a CA from each token in
	// identity.json, and accepts the certificates of those CAs.
	identity, err := os.ReadFile(filepath.Join(c.StateDir("a"), "identity.json"))
	if err != nil {
		t.Fatal(err)
	}
	if strings.Contains(string(identity), s.Peer) {
		valid = append(valid, "peer token")
	}
	for user, password := range map[string]string{
		"postgres": s.Superuser, "ram_superuser": s.Superuser,
		"ram_replication": s.Replication,
	} {
		to := pg.Conninfo{
			"host": c.Host("a"), "port": "5432", "user": user, "password": password, "dbname": "postgres",
			"sslmode": "require",
		}
		if user == "ram_replication" {
			to["replication"] = "yes"
		}
		if conn, err := pgconn.Connect(t.Context(), to.String()); err == nil {
			valid = append(valid, "password of "+user)
			conn.Close(context.Background())
		} else if !strings.Contains(err.Error(), "28P01") {
			t.Errorf("%s: %v", user, err)
		}
	}
	return valid
}

// CreateToken runs ramctrl secrets token with args, waits until every running node accepts the new token, and returns it.
func (c *Cluster) CreateToken(args ...string) string {
	token := strings.TrimSpace(c.CtlOK(append([]string{"token"}, args...)...))
	for _, node := range c.Running() {
		c.Until("node "+node+" accepts the new token", func() bool {
			return c.RequestAs(token, node, http.MethodGet, "/status", nil, nil) == nil
		})
	}
	return token
}
