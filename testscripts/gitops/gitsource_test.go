package gitops

import (
	"encoding/json"
	"encoding/pem"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/ramhq/ram/reconcile/monitor/status"
	"github.com/ramhq/ram/reconcile/source/gitsync"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec/gitrepo/gittest"
	"github.com/ramhq/ram/testscripts/harness/cluster"
)

// fakeForge serves a repository over HTTPS, and receives commit statuses over HTTP.
type fakeForge struct {
	git, api       *httptest.Server
	down, hangs    atomic.Bool
	hanging        atomic.Int32 // the number of requests that have hung
	statuses       sync.Map     // the last state by commit
	token, ca, key string       // files with the access token, the CA certificate and the webhook's secret
}

const forgeToken, webhookSecret = "forge-token", "webhook-secret"

func newFakeForge(t testing.TB, repo *gittest.Repo) *fakeForge {
	f, backend := &fakeForge{}, repo.Handler(forgeToken)
	f.git = httptest.NewTLSServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch {
		case f.hangs.Load():
			f.hanging.Add(1)
			select {
			case <-r.Context().Done():
			case <-t.Context().Done():
			}
		case f.down.Load():
			w.WriteHeader(http.StatusServiceUnavailable)
		default:
			backend.ServeHTTP(w, r)
		}
	}))
	f.api = httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		var body struct{ State, Context string }
		switch {
		case r.Header.Get("Authorization") != "Bearer "+forgeToken:
			w.WriteHeader(http.StatusUnauthorized)
		case path.Dir(r.URL.Path) == "/repos/ops/db/statuses" && json.NewDecoder(r.Body).Decode(&body) == nil:
			f.statuses.Store(path.Base(r.URL.Path), body.Context+" "+body.State)
		case r.URL.Path != "/repos/ops/db":
			w.WriteHeader(http.StatusNotFound)
		}
	}))
	t.Cleanup(f.git.Close)
	t.Cleanup(f.api.Close)
	file := func(name string, content []byte) string {
		name = filepath.Join(t.TempDir(), name)
		if err := os.WriteFile(name, content, 0o600); err != nil {
			t.Fatal(err)
		}
		return name
	}
	f.token, f.key = file("forge.token", []byte(forgeToken)), file("webhook.secret", []byte(webhookSecret+"\n"))
	f.ca = file("ca.pem", pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: f.git.Certificate().Raw}))
	return f
}

func (f *fakeForge) url() string { return f.git.URL + "/.git" }

// gitScenario is the cluster of TestGitSource. Its polling interval is an hour, so each part decides when a fetch
// happens.
type gitScenario struct {
	*cluster.GitCluster
	forge *fakeForge
}

func TestGitSource(t *testing.T) {
	if testing.Short() {
		t.Skip("integration test")
	}
	t.Parallel()
	repo := gittest.New(t)
	forge := newFakeForge(t, repo)
	_, backups := cluster.EmptyRepository(t)
	s := cluster.Spec{Nodes: cluster.ABC}.WithBackups(cluster.RepositoryAt(backups))
	s.Cluster += "bootstrap {\nrestore {\nrepository = \"main\"\nif_exists = true\n}\n}\n" +
		fmt.Sprintf("notify \"forge\" {\nformat = \"gitea\"\nurl = %q\ntoken_file = %q\n}\n",
			forge.api.URL+"/repos/ops/db", forge.token)
	s.Parameters = "work_mem = var.work_mem"
	s.Postgres = "hba = [trimspace(file(\"app.hba\"))]\n"
	g := gitScenario{&cluster.GitCluster{Cluster: cluster.New(t, ""), Repo: repo, Spec: s}, forge}
	g.Source = fmt.Sprintf("url = %q\nbranch = \"main\"\nvar_files = [\"env/prod.vars\"]\ninterval = \"1h\"\n"+
		"token_file = %q\nca_file = %q\nwebhook_secret_file = %q\n", forge.url(), forge.token, forge.ca, forge.key)
	repo.Write(cluster.GitSpecDir+"/variables.hcl", "variable \"work_mem\" {}\n")
	repo.Write(cluster.GitSpecDir+"/app.hba", "host app app 10.1.0.0/16 scram-sha-256\n")
	g.setWorkMem("5MB")

	g.Part("empty hosts initialize a cluster if there is no backup", func(*testing.T) {
		first := g.Commit("create the cluster")
		g.StartFromGit(forge.url(), "--git-branch", "main", "--git-token-file", forge.token, "--git-ca-file", forge.ca)
		g.AwaitCommit(first)
		g.CheckHealthy()
		g.CheckShown("work_mem", cluster.Everywhere("5MB"))
	})
	g.Part("a webhook starts a fetch, and the commit is reported everywhere", g.webhook)
	g.Part("a destructive commit awaits approval", g.approval)
	g.Part("a force-push awaits approval", g.forcePush)
	g.Part("a manual change is an override", g.override)
	g.Part("a defective commit or remote changes nothing", g.defects)
	g.Part("a bad commit stops at the first standby", g.badCommit)
	g.Part("a restart awaits the window, and a newer commit supersedes it", g.window)
	g.Part("commits need signatures", g.signatures)
	g.Part("the leader is killed during a fetch", g.killDuringFetch)
	g.Part("the leader is killed during a rollout", g.killDuringRollout)
	g.Part("failover and drift repair continue while the source is suspended and the remote hangs", g.suspended)
	g.Part("a manual change removes the source during a fetch, and adds it again", g.detach)
	g.Part("the same commit restores the backup on empty hosts", g.rebuild)
}

func (g gitScenario) setWorkMem(value string) {
	g.Repo.Write("env/prod.vars", fmt.Sprintf("work_mem = %q\n", value))
}

func (g gitScenario) commitWorkMem(value string, args ...string) string {
	g.setWorkMem(value)
	return g.Commit("set work_mem to "+value, args...)
}

func (g gitScenario) awaitCommitStatus(commit, want string) {
	g.T().Helper()
	g.Until("the forge has the status "+want, func() bool {
		got, _ := g.forge.statuses.Load(commit)
		return got == "ram/"+cluster.Name+" "+want
	})
}

func (g gitScenario) request(t *testing.T, method, url, secret string) (code int, body string) {
	t.Helper()
	request, _ := http.NewRequestWithContext(t.Context(), method, url, strings.NewReader("{}"))
	request.Header.Set("X-Gitlab-Token", secret)
	response, err := http.DefaultClient.Do(request)
	if err != nil {
		t.Fatal(err)
	}
	defer response.Body.Close()
	text, _ := io.ReadAll(response.Body)
	return response.StatusCode, string(text)
}

func (g gitScenario) webhook(t *testing.T) {
	// A leader on the primary's host hands over after the rollout, and its successor fetches without a webhook.
	leader := g.Await("a leader on a standby's host has fetched", func(s status.Status) error {
		if s.Raft.Leader == s.Primary || s.Source == nil || s.Source.Fetching || s.Source.FetchedAt.IsZero() {
			return fmt.Errorf("the leader is %q, and the source is %+v", s.Raft.Leader, s.Source)
		}
		return nil
	}).Raft.Leader
	follower := cluster.ABC[(slices.Index(cluster.ABC, leader)+1)%len(cluster.ABC)]
	g.Repo.Write(cluster.GitSpecDir+"/app.hba", "host app app 10.2.0.0/16 scram-sha-256\n")
	commit := g.commitWorkMem("6MB")
	g.Repo.Write("README.md", "not part of any spec")
	head := g.Repo.Commit("document")
	var waited cluster.Result
	g.Until("the cluster responds to ramctrl source wait", func() bool { // it does not during an election
		waited = g.Ctl("source", "wait", "--commit", commit, "--timeout", "1s")
		return !strings.Contains(waited.Stderr, "the cluster has not responded")
	})
	if waited.Code != 1 || !strings.Contains(waited.Stderr, "has not been fetched") {
		t.Errorf("ramctrl source wait before the webhook: %s", waited)
	}
	for _, c := range []struct {
		secret string
		want   int
	}{{"wrong", http.StatusUnauthorized}, {webhookSecret, http.StatusOK}} {
		if code, body := g.request(t, http.MethodPost, "http://"+g.Addr(follower)+"/api/v1/source/webhook", c.secret); code != c.want {
			t.Errorf("the secret %q returns status %d, want %d: %s", c.secret, code, c.want, body)
		}
	}
	g.AwaitCommit(commit) // an ancestor of the head
	g.CheckShown("work_mem", cluster.Everywhere("6MB"))
	g.awaitCommitStatus(head, "success")
	cluster.CheckContains(t, g.CtlOK("notify", "test"), "200")

	for _, command := range [][]string{{"status"}, {"source", "status"}, {"history"}, {"events"}, {"audit", "-o", "json"}} {
		cluster.CheckContains(t, g.CtlOK(command...), head[:10], "Ann Author", "document")
	}
	cluster.CheckContains(t, g.CtlOK("history", "--diff", "1", "2"), `work_mem = "5MB" -> "6MB"`,
		"~ "+cluster.GitSpecDir+"/app.hba",
		"10.2.0.0/16")
	_, metrics := g.request(t, http.MethodGet, "http://"+g.Host(leader)+":9090/metrics", "")
	cluster.CheckContains(t, metrics, `commit="`+head+`"`, `state="synced"} 1`)
}

func (g gitScenario) approval(t *testing.T) {
	slots := func() []string {
		return g.Query("a", "SELECT slot_name::text FROM pg_replication_slots WHERE slot_name = 'cdc'")
	}
	g.Blocks = "slot \"cdc\" {}\n"
	g.SyncApproved(g.Commit("add a slot"), "adds slot.cdc")
	g.Blocks = "protect = []\n"
	first := g.Commit("drop the slot and its protection")
	g.SyncTo(gitsync.AwaitingApproval, "destroys replication slot cdc")
	g.awaitCommitStatus(first, "pending")
	var pending struct {
		Title    string
		Approval struct {
			Commit  string
			Effects []string
		}
	}
	if err := g.Get("a", "/pending", &pending); err != nil {
		t.Fatal(err)
	}
	cluster.CheckContains(t, fmt.Sprint(pending), "Awaiting approval", first, "slot cdc")

	g.Blocks = ""
	second := g.Commit("keep the protection")
	g.SyncTo(gitsync.AwaitingApproval, second[:10])
	g.CtlFails([]string{"awaits approval, not"}, "source", "approve", first, "--auto-approve")
	g.CtlFails([]string{"--auto-approve"}, "source", "approve", second)
	if len(slots()) != 1 {
		t.Fatal("the slot was dropped without approval")
	}
	g.CtlOK("source", "approve", second[:7], "--auto-approve")
	g.AwaitCommit(second)
	g.Until("the slot is dropped", func() bool { return len(slots()) == 0 })
	g.awaitCommitStatus(first, "success")
}

func (g gitScenario) forcePush(*testing.T) {
	rewritten := g.commitWorkMem("7MB", "--amend")
	g.SyncTo(gitsync.AwaitingApproval, "force-push")
	g.CtlOK("source", "approve", rewritten, "--auto-approve")
	g.AwaitCommit(rewritten)
	g.CheckShown("work_mem", cluster.Everywhere("7MB"))
}

func (g gitScenario) override(t *testing.T) {
	apply := func(value string) {
		t.Helper()
		// ramctrl finds the var_files of the source block in the work tree.
		result := g.Ctl("apply", filepath.Join(g.Repo.Dir, cluster.GitSpecDir), "--var", "work_mem="+value,
			"--auto-approve")
		if result.Code != 0 || !strings.Contains(result.Stderr, "overrides it until ramctrl source resume") {
			t.Fatalf("apply should succeed with a warning: %s", result)
		}
		g.AwaitSource(gitsync.OutOfSync, "overridden by admin")
	}
	cluster.CheckContains(t, g.CtlOK("plan", filepath.Join(g.Repo.Dir, cluster.GitSpecDir)), "No changes")
	apply("12MB")
	g.Repo.Commit("a change for another cluster")
	g.SyncTo(gitsync.OutOfSync, "overridden by admin")
	cluster.CheckContains(t, g.CtlOK("source", "status"), "Not applied from commit", `"12MB" -> "7MB"`)
	g.CtlOK("source", "resume", "--auto-approve")
	g.AwaitSource(gitsync.Synced, "")
	g.CheckShown("work_mem", cluster.Everywhere("7MB"))

	apply("13MB")
	g.Sync(g.commitWorkMem("8MB"))
	g.AwaitSource(gitsync.Synced, "")
	g.CheckShown("work_mem", cluster.Everywhere("8MB"))
}

func (g gitScenario) defects(t *testing.T) {
	file := cluster.GitSpecDir + "/cluster.hcl"
	good := g.Repo.Git("show", "HEAD:"+file)
	missing, position := cluster.WithMissingExtension(good)
	for reason, corrupt := range map[string]func(){
		position:                         func() { g.Repo.Write(file, missing) },
		"the spec is not valid: " + file: func() { g.Repo.Write(file, good+"\nnonsense {}\n") },
		`is for cluster "other"`: func() {
			g.Repo.Write(file, strings.Replace(good, `"`+cluster.Name+`"`, `"other"`, 1))
		},
		"does not exist in the commit": func() { g.Repo.Git("rm", "--quiet", "-r", cluster.GitSpecDir) },
	} {
		corrupt()
		bad := g.Repo.Commit("break the spec")
		g.SyncTo(gitsync.Failed, reason)
		g.CtlFails([]string{reason}, "source", "wait", "--commit", bad)
		g.Repo.Git("revert", "--no-edit", "HEAD")
		g.SyncTo(gitsync.Synced, "")
	}
	g.Repo.Write("blob", strings.Repeat("x", 1<<20))
	blob, huge := g.Repo.Git("hash-object", "-w", "blob"), []string{"update-index", "--add"}
	for i := range 257 { // copies take no space in the repository
		huge = append(huge, "--cacheinfo", fmt.Sprintf("100644,%s,copies/%d", blob, i))
	}
	g.Repo.Git(huge...)
	g.Repo.Git("commit", "--quiet", "--message", "add 257 MB")
	g.SyncTo(gitsync.Failed, "the repository is too large")
	g.Repo.Git("reset", "--quiet", "--hard", "HEAD~1")
	g.Repo.Git("clean", "--quiet", "--force")

	g.Repo.Git("branch", "--move", "main", "renamed")
	g.SyncTo(gitsync.Failed, "branch main: not found")
	g.Repo.Git("branch", "--move", "renamed", "main")
	g.forge.down.Store(true)
	g.SyncTo(gitsync.Unreachable, "503")
	g.forge.down.Store(false)
	g.SyncTo(gitsync.Synced, "")
}

func (g gitScenario) badCommit(t *testing.T) {
	started := g.StartedAt(cluster.ABC...)
	g.Spec.Node = map[string]string{"b": `parameters = { shared_preload_libraries = "not_installed" }`}
	preload := g.Commit("preload a library that is not installed")
	g.SyncTo(gitsync.AwaitingApproval, "shared_preload_libraries")
	g.ApproveIfHeld(preload, cluster.Timeout)
	g.SyncTo(gitsync.Failed, "PostgreSQL would not start") // the trial start detects it

	g.Spec.Node = cluster.Everywhere(cluster.TooMuchMemory)
	bad := g.Commit("use too much memory")
	g.SyncTo(gitsync.AwaitingApproval, "shared_buffers outside its routine range")
	g.ApproveIfHeld(bad, cluster.Timeout)
	g.CtlFails([]string{"node b", "shared_buffers"}, "source", "wait", "--commit", bad)
	g.awaitCommitStatus(bad, "failure")
	g.Await("b runs with its old settings", func(s status.Status) error {
		if !s.Nodes[1].Healthy {
			return fmt.Errorf("%+v", s.Nodes[1])
		}
		return nil
	})
	g.Repo.Commit("a change for another cluster")
	g.SyncTo(gitsync.Failed, bad[:10])
	if got := cluster.Restarted(started, g.StartedAt(cluster.ABC...)); !slices.Equal(got, []string{"b"}) {
		t.Errorf("%v were restarted, want only b", got)
	}

	g.Spec.Node = nil
	g.Sync(g.Commit("revert"))
	g.AwaitSource(gitsync.Synced, "")
	g.CheckHealthy()
	g.CtlFails([]string{"has failed"}, "source", "wait", "--commit", bad)
}

func (g gitScenario) window(t *testing.T) {
	started := g.StartedAt(cluster.ABC...)
	g.Blocks = fmt.Sprintf("maintenance_window \"rare\" {\nschedule = %q\nduration = \"1h\"\n}\n", cluster.Never)
	g.SyncApproved(g.Commit("add a window"), "adds maintenance_window.rare")
	g.Blocks, g.Spec.Node = "", cluster.Everywhere(`parameters = { max_files_per_process = 900 }`)
	g.Approve(g.Commit("remove the window, and change a setting that needs a restart"), "removes maintenance_window.rare")
	g.AwaitSource(gitsync.AwaitingWindow, "maintenance window rare")
	g.Spec.Node = nil
	g.Sync(g.Commit("revert the setting"))
	if got := cluster.Restarted(started, g.StartedAt(cluster.ABC...)); len(got) > 0 {
		t.Errorf("%v were restarted outside the window", got)
	}
}

func (g gitScenario) signatures(t *testing.T) {
	ann, line := g.Repo.NewSSHSigner("ann@example.org")
	unsigned := g.Source
	g.Repo.Write("allowed_signers", line)
	g.Source += "allowed_signers = \"allowed_signers\"\n"
	g.SyncApproved(g.Commit("require signatures"), "source.allowed_signers")

	// An admin overrides an unsigned commit on a branch that cannot be rewritten.
	unreviewed := g.Repo.Commit("not signed")
	g.SyncTo(gitsync.Failed, "the commit is not signed")
	g.Source = unsigned
	g.WriteWorkTree()
	g.CtlOK("apply", filepath.Join(g.Repo.Dir, cluster.GitSpecDir), "--auto-approve")
	g.CtlOK("source", "resume", "--auto-approve")
	g.SyncApproved(unreviewed, "source.allowed_signers")

	g.Commit("stop requiring signatures")
	g.SyncTo(gitsync.Failed, "the commit is not signed")
	signed := g.Commit("stop requiring signatures", "--amend", ann)
	g.Approve(signed, "source.allowed_signers")
	g.AwaitCommit(signed)
	for _, command := range [][]string{{"status"}, {"history"}, {"events"}} {
		cluster.CheckContains(t, strings.ReplaceAll(g.CtlOK(command...), "<ann@example.org>", ""), "ann@example.org")
	}
}

// hang makes the remote hang, and returns when the leader's fetch is blocked.
func (g gitScenario) hang() {
	before := g.forge.hanging.Load()
	g.forge.hangs.Store(true)
	if err := g.RequestAs(g.Token(), g.Leader(), http.MethodPost, "/source/sync", struct{}{}, &struct{}{}); err != nil {
		g.T().Fatal(err)
	}
	g.Until("a fetch hangs", func() bool { return g.forge.hanging.Load() > before })
}

func (g gitScenario) killDuringFetch(*testing.T) {
	commit := g.commitWorkMem("9MB")
	g.hang()
	leader := g.Leader()
	g.forge.hangs.Store(false)
	g.Kill9(leader)
	g.Await("the new leader has applied the commit", func(s status.Status) error {
		if s.Source == nil || s.Source.Commit != commit {
			return fmt.Errorf("the source is %+v", s.Source)
		}
		return nil
	})
	g.forge.down.Store(true) // a member starts without the remote
	g.Start(leader)
	g.AwaitCommit(commit)
	g.forge.down.Store(false)
	g.CheckShown("work_mem", cluster.Everywhere("9MB"))
}

func (g gitScenario) killDuringRollout(t *testing.T) {
	before := g.AwaitConverged()
	// While a standby's ramd is stopped the rollout cannot complete, so the leader is certain to be killed during it.
	leader := g.Leader()
	absent := slices.DeleteFunc([]string{"c", "b"}, func(node string) bool { return node == leader })[0]
	g.Stop(absent)
	g.Spec.Parameters += "\nmax_connections = 120"
	commit := g.Commit("allow more connections")
	g.CtlOK("source", "sync")
	if s := g.AwaitSource(gitsync.OutOfSync, "roll"); s.Source.Commit != commit {
		t.Fatalf("the source is %+v", s.Source)
	}
	g.Kill9(leader)
	g.Start(absent)
	g.Leader()
	g.Start(leader)
	g.AwaitCommit(commit)
	g.CheckShown("max_connections", cluster.Everywhere("120"))
	var history struct{ Revisions []state.Revision }
	g.CtlJSON(&history, "history")
	last := history.Revisions[len(history.Revisions)-1]
	if last.Number != before.Revision+1 || last.Origin.Commit.ID != commit {
		t.Errorf("the commit should be revision %d, and the last one is %+v", before.Revision+1, last)
	}
}

func (g gitScenario) suspended(*testing.T) {
	g.Spec.AutoFailover = true
	g.Sync(g.Commit("enable automatic failover"))
	g.CtlOK("source", "suspend", "--for", "4h", "--reason", "incident")
	commit := g.commitWorkMem("10MB")
	g.SyncTo(gitsync.StateSuspended, "incident")
	g.hang()

	before := g.AwaitConverged()
	g.Exec(before.Primary, "ALTER SYSTEM SET work_mem = '99MB'")
	g.Until("the drift is reverted", func() bool {
		return !strings.Contains(g.ReadData(before.Primary, "postgresql.auto.conf"), "99MB")
	})
	g.KillTree(before.Primary)
	g.AwaitNewPrimary(before.Primary)
	g.Start(before.Primary)
	g.CheckHealthy()
	g.CheckShown("work_mem", cluster.Everywhere("9MB"))

	g.forge.hangs.Store(false)
	g.forge.git.CloseClientConnections()
	g.CtlOK("source", "resume", "--auto-approve")
	g.AwaitCommit(commit)
	g.CheckShown("work_mem", cluster.Everywhere("10MB"))
}

func (g gitScenario) detach(t *testing.T) {
	g.hang()
	s := g.Spec
	s.Postgres, s.Parameters = "hba = [\"host app app 10.2.0.0/16 scram-sha-256\"]\n", "max_connections = 120"
	cluster.CheckContains(t, g.Apply(s.String()).Stderr, "stops following")
	g.CtlFails([]string{"follows no Git source"}, "source", "status")

	g.forge.hangs.Store(false)
	g.CtlOK("apply", filepath.Join(g.Repo.Dir, cluster.GitSpecDir), "--auto-approve")
	g.AwaitCommit(g.Repo.Git("rev-parse", "HEAD"))
	g.AwaitSource(gitsync.Synced, "")
}

func (g gitScenario) rebuild(t *testing.T) {
	g.Spec.AutoFailover = false
	head := g.Commit("disable automatic failover")
	g.Sync(head)
	g.Exec(g.Primary(), "CREATE TABLE survivor AS SELECT 'restored' AS word")
	g.BackUp("--from", "primary")
	g.KillTree(cluster.ABC...)
	for _, node := range cluster.ABC {
		g.WipeData(node)
		g.WipeRamd(node)
	}
	g.Start(cluster.ABC...)
	g.AwaitFormed()
	g.AwaitCommit(head)
	if got := g.Query(g.Primary(), "SELECT word FROM survivor"); !slices.Equal(got, []string{"restored"}) {
		t.Errorf("the table survivor has %v in the new cluster, want [restored]", got)
	}
	g.CtlOK("backup", "claim", "--auto-approve")
}
