package migrations

import (
	"bytes"
	"context"
	"crypto/rand"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/ramhq/ram/pg/base/clock"
	"github.com/ramhq/ram/pg/pgtest"
	"github.com/ramhq/ram/pg/pgtest/testenv"
	"github.com/ramhq/ram/spec"
	"github.com/ramhq/ram/spec/gitrepo/gittest"
	"github.com/ramhq/ram/testscripts/cluster"
)

// giteaConfig has placeholders for the HTTP port, and the database's address and password. Without binary_parameters,
// Gitea's driver needs two round trips for a statement, which a pooler in transaction mode may send to two servers.
const giteaConfig = `[server]
HTTP_ADDR = 127.0.0.1
HTTP_PORT = %d
DISABLE_SSH = true
OFFLINE_MODE = true
[database]
DB_TYPE = postgres
HOST = %s
NAME = shop?binary_parameters=yes
USER = app
PASSWD = """%s"""
SSL_MODE = require
LOG_SQL = false
[security]
INSTALL_LOCK = true
[actions]
ENABLED = false
[cron.update_checker]
ENABLED = false
`

// gitea is a Gitea server whose database is migrated.
type gitea struct {
	t             *testing.T
	dir, password string
	port          int
	user          *syscall.Credential // nil unless the test runs as root, which Gitea rejects
	stop          func()
}

// newGitea creates Gitea's tables and a user on the origin. It skips the test unless RAM_TEST_GITEA names the binary.
func newGitea(t *testing.T, origin *cluster.Origin) *gitea {
	g := &gitea{t: t, dir: gittest.TempDir(t), password: rand.Text(), port: pgtest.FreePort(t), stop: func() {}}
	g.run(exec.Command("install", "-m", "0755", os.Getenv("RAM_TEST_GITEA"), filepath.Join(g.dir, "gitea")))
	g.configure(origin.Host() + ":5432")
	if os.Geteuid() == 0 {
		g.user = &syscall.Credential{Uid: 1, Gid: 1}
		g.run(exec.Command("chown", "-R", "1:1", g.dir))
	}
	g.run(g.command("migrate"))
	g.run(g.command("admin", "user", "create", "--username", "ops", "--email", "ops@example.org", "--password", g.password,
		"--must-change-password=false"))
	return g
}

func (g *gitea) configure(address string) {
	config := fmt.Appendf(nil, giteaConfig, g.port, address, cluster.AppPassword)
	if err := os.WriteFile(filepath.Join(g.dir, "app.ini"), config, 0o600); err != nil {
		g.t.Fatal(err)
	}
}

func (g *gitea) command(args ...string) *exec.Cmd {
	cmd := exec.Command(filepath.Join(g.dir, "gitea"), append([]string{"--config", filepath.Join(g.dir, "app.ini")}, args...)...)
	cmd.Dir = g.dir
	cmd.SysProcAttr = &syscall.SysProcAttr{Credential: g.user}
	cmd.Env = []string{"PATH=" + os.Getenv("PATH"), "HOME=" + g.dir}
	return cmd
}

func (g *gitea) run(cmd *exec.Cmd) {
	if out, err := cmd.CombinedOutput(); err != nil {
		g.t.Fatalf("%s: %v\n%s", cmd, err, out)
	}
}

// serve starts or restarts the server with its database at an address.
func (g *gitea) serve(address string) {
	g.stop()
	g.configure(address)
	g.stop = testenv.Start(g.t, g.command("web"))
	testenv.Await(g.t, func() error { return g.call("GET", "/user", nil) })
}

func (g *gitea) call(method, path string, body map[string]string) error {
	text, _ := json.Marshal(body)
	request, _ := http.NewRequest(method, fmt.Sprintf("http://127.0.0.1:%d/api/v1%s", g.port, path), bytes.NewReader(text))
	request.SetBasicAuth("ops", g.password)
	request.Header.Set("Content-Type", "application/json")
	response, err := http.DefaultClient.Do(request)
	if err != nil {
		return err
	}
	defer response.Body.Close()
	if response.StatusCode >= http.StatusMultipleChoices {
		text, _ = io.ReadAll(response.Body)
		return fmt.Errorf("%s %s: %s: %s", method, path, response.Status, text)
	}
	return nil
}

// whileInUse files issues before, during and after work, and returns their number. No request may fail.
func (g *gitea) whileInUse(work func()) int64 {
	ctx, cancel := context.WithCancel(g.t.Context())
	var filed atomic.Int64
	var running sync.WaitGroup
	running.Go(func() {
		for clock.Sleep(ctx, 100*time.Millisecond) {
			if err := g.call("POST", "/repos/ops/shop/issues", map[string]string{"title": "slow", "body": "since #1"}); err != nil {
				g.t.Error(err)
			}
			filed.Add(1)
		}
	})
	stop := func() { cancel(); running.Wait() }
	defer stop()
	awaitIssues := func() {
		for want := filed.Load() + 2; filed.Load() < want; {
			time.Sleep(50 * time.Millisecond)
		}
	}
	awaitIssues()
	work()
	awaitIssues()
	stop()
	return filed.Load()
}

func TestMigrationGiteaWhileItIsInUse(t *testing.T) {
	testenv.OnlyNightly(t)
	if os.Getenv("RAM_TEST_GITEA") == "" {
		t.Skip("missing: RAM_TEST_GITEA is not set; with micromamba, make test-integration AREA=clusters installs Gitea")
	}
	t.Parallel()
	for _, major := range []int{17, 15, 13} {
		t.Run(fmt.Sprint(major), func(t *testing.T) {
			base := cluster.OneNode
			base.Cluster += "pooler {\nhold_timeout = \"30s\"\n}\n"
			s := newScenario(t, base, major)
			g := newGitea(t, s.origin)
			g.serve(s.origin.Host() + ":5432")
			if err := g.call("POST", "/user/repos", map[string]string{"name": "shop"}); err != nil {
				t.Fatal(err)
			}
			hasWayBack := major >= 16
			issues := g.whileInUse(func() { s.Apply(s.with(fmt.Sprint("reverse = ", hasWayBack))) })

			g.serve(s.Host("a") + ":6432")
			issues += g.whileInUse(func() { s.mustCutOver() })
			s.checkOnlyOpen(spec.SideCluster)
			const count = "SELECT count(*) FROM public.issue"
			var arrived int64
			app := s.connectApp(s.Host("a"))
			if err := app.QueryRow(t.Context(), count).Scan(&arrived); err != nil || arrived != issues {
				t.Fatalf("the cluster has %d of %d issues: %v", arrived, issues, err)
			}
			if !hasWayBack {
				return
			}
			issues += g.whileInUse(func() { s.mustCutOver("--to", "origin") })
			if returned := s.origin.Admin(count); returned != fmt.Sprint(issues) {
				t.Errorf("the origin has %s of %d issues", returned, issues)
			}
		})
	}
}
