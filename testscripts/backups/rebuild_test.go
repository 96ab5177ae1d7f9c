package backups

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/ramhq/ram/pg/pgtest"
	"github.com/ramhq/ram/reconcile/monitor/status"
	"github.com/ramhq/ram/spec/gitrepo/gittest"
	"github.com/ramhq/ram/testscripts/harness/cluster"
)

// exampleRepository returns a Git repository with examples/gitops, in which only the addresses, paths and sizes of the
// staging cluster are adapted to this machine, and blocks is added to that cluster.
func exampleRepository(t *testing.T, c *cluster.Cluster, backups, backupKey, blocks string) *gittest.Repo {
	t.Helper()
	repo := gittest.New(t)
	if err := os.CopyFS(repo.Dir, os.DirFS("../../examples/gitops")); err != nil {
		t.Fatal(err)
	}
	installed, err := pgtest.Installed()
	if err != nil {
		t.Fatal(err)
	}
	for file, replacements := range map[string]map[string]string{
		"modules/postgres/main.hcl": {
			"ssh://git@git.example.org/ops/databases.git": repo.URL(),
			`ssh_key_file = "/etc/ram/deploy.key"`:        "",
			"version = 17":                                fmt.Sprintf("version = %d\nbin_dir = %q", installed.Major, installed.Dir),
			"10.0.0.0/8":                                  "127.0.0.0/8",
			"/etc/ram/backup.key":                         backupKey,
			"30 0 * * *":                                  cluster.Never,
			"0 5 * * 0":                                   cluster.Never,
		},
		"clusters/staging/cluster.hcl": {
			"s3://example-backups/staging?region=eu-north-1": backups,
			`"4GB"`:     `"256MB"`,
			"10.1.0.11": c.Host("a"), "10.1.0.12": c.Host("b"), "10.1.0.13": c.Host("c"),
			"{}": "{\nfailover {\nautomatic = false\ndetect = \"3s\"\nlease = \"9s\"\n}\n" + blocks + "}",
		},
	} {
		content, err := os.ReadFile(filepath.Join(repo.Dir, file))
		if err != nil {
			t.Fatal(err)
		}
		text := string(content)
		for old, replacement := range replacements {
			cluster.CheckContains(t, text, old)
			text = strings.Replace(text, old, replacement, 1)
		}
		repo.Write(file, text)
	}
	return repo
}

// TestRebuildDrill follows "Rebuild a lost cluster" in examples/guides/handbook.md, from a Git source.
func TestRebuildDrill(t *testing.T) {
	t.Parallel()
	c := cluster.New(t, "")
	// Only Git, the backup repository and this directory survive the hosts.
	kept := t.TempDir()
	clusterKey, backupKey, caFile := filepath.Join(kept, "orders.key"), filepath.Join(kept, "backup.key"), filepath.Join(kept, "ca.crt")
	var key struct {
		PublicKey string `json:"public_key"`
	}
	c.CtlJSON(&key, "keygen", clusterKey)
	c.CtlOK("backup", "keygen", "--out", backupKey)
	_, backups := cluster.EmptyRepository(t)
	// The cluster is lost before this password has followed the rotation of its key.
	role := fmt.Sprintf("role \"etl\" { password = %q }\n", cluster.Encrypted(t, cluster.Environment(), "0", "--key", key.PublicKey))
	repo := exampleRepository(t, c, backups, backupKey, role)
	head := repo.Commit("create the clusters")
	startFromGit := func() {
		for _, node := range cluster.ABC {
			c.StartWith(node, "--git-url", repo.URL(), "--git-branch", "main", "--git-path", "clusters/staging",
				"--key-file", clusterKey)
		}
		c.AwaitFormed()
		c.CtlOK("source", "wait", "--commit", head, "--timeout", cluster.Timeout.String())
	}
	dsn := fmt.Sprintf("postgresql://app:secret@%s,%s,%s/postgres?sslmode=verify-full&sslrootcert=%s&target_session_attrs=read-write",
		c.Host("a"), c.Host("b"), c.Host("c"), caFile)
	application := func(t *testing.T, sql string) (count int) {
		t.Helper()
		conn, err := pgx.Connect(t.Context(), dsn)
		if err != nil {
			t.Fatal(err)
		}
		defer conn.Close(t.Context())
		if err := conn.QueryRow(t.Context(), sql).Scan(&count); err != nil {
			t.Fatal(err)
		}
		return count
	}
	const insert = "WITH added AS (INSERT INTO orders SELECT generate_series(1, 100) RETURNING 1) SELECT count(*) FROM added"
	awaitWarning := func(text string) {
		c.Until("the status has the warning: "+text, func() bool {
			s, ok := c.Status()
			return ok && strings.Contains(fmt.Sprint(s.Warnings), text)
		})
	}
	var pipeline string
	var ca []byte

	c.Part("the example creates a cluster", func(t *testing.T) {
		startFromGit()
		c.Exec(c.Primary(), "CREATE ROLE app LOGIN PASSWORD 'secret'")
		c.Exec(c.Primary(), "CREATE TABLE orders (n int)")
		c.Exec(c.Primary(), "GRANT ALL ON orders TO app")
		pipeline = c.CreateToken("create", "ci", "--role", "viewer")
	})
	c.Part("the CA follows a rotation of the cluster key", func(t *testing.T) {
		readCA := func() []byte {
			text, err := os.ReadFile(filepath.Join(c.StateDir("a"), "ca.crt"))
			if err != nil {
				t.Fatal(err)
			}
			return text
		}
		first := string(readCA())
		c.CtlOK("keygen", "--rotate", "--password-key", clusterKey)
		awaitWarning("all nodes have the new cluster key")
		c.CtlOK("keygen", "--drop-old", clusterKey)
		c.CtlOK("secrets", "rotate", "--auto-approve")
		c.Until("ca.crt no longer has the first CA", func() bool {
			ca = readCA()
			return !strings.Contains(string(ca), first)
		})
		if err := os.WriteFile(caFile, ca, 0o644); err != nil {
			t.Fatal(err)
		}
	})
	c.Part("all hosts are destroyed", func(t *testing.T) {
		application(t, insert)
		c.BackUp()
		application(t, insert)
		c.ArchiveWAL()
		c.KillTree(cluster.ABC...)
		for _, node := range cluster.ABC {
			if err := os.RemoveAll(c.StateDir(node)); err != nil {
				t.Fatal(err)
			}
		}
	})
	c.Part("clients with the old CA read every archived row", func(t *testing.T) {
		startFromGit()
		if got := application(t, "SELECT count(*) FROM orders"); got != 200 {
			t.Errorf("got %d rows, want 200", got)
		}
		roots := x509.NewCertPool()
		roots.AppendCertsFromPEM(ca)
		api, err := (&tls.Dialer{Config: &tls.Config{RootCAs: roots}}).DialContext(t.Context(), "tcp", c.Addr("b"))
		if err != nil {
			t.Fatalf("connect to the API: %v", err)
		}
		api.Close()
	})
	c.Part("the retired key still decrypts the spec", func(*testing.T) {
		awaitWarning("a retired key can decrypt the passwords of these roles: etl")
	})
	c.Part("the rebuild reports that tokens must be created again", func(t *testing.T) {
		cluster.CheckContains(t, c.CtlOK("events"), "ramctrl secrets token create")
		cluster.CheckContains(t, c.CtlAs(pipeline, "status").Stderr, "after a rebuild")
		viewer := c.CreateToken("create", "ci", "--role", "viewer")
		if r := c.CtlAs(viewer, "source", "wait", "--commit", head); r.Code != 0 {
			t.Error(r)
		}
	})
	c.Part("the new cluster claims the repository", func(t *testing.T) {
		c.Until("PostgreSQL's archiver has given up for a minute", func() bool {
			return c.Query(c.Primary(), "SELECT (failed_count >= 3)::text FROM pg_stat_archiver")[0] == "true"
		})
		c.CtlOK("backup", "claim", "--auto-approve")
		// Nothing is written yet, because a completed segment would wake PostgreSQL's archiver.
		c.Await("the backlog is archived", func(s status.Status) error {
			if b := s.Backups; b == nil || b.Archive == nil || b.Archive.Last == "" || b.Archive.Backlog > 0 {
				return errors.New("the status shows no empty backlog")
			}
			return nil
		})
		application(t, insert)
		c.ArchiveWAL()
		c.CheckHealthy()
	})
}
