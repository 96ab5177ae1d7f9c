package gitops

import (
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/ramhq/ram/spec"
	"github.com/ramhq/ram/spec/gitrepo/gittest"
	"github.com/ramhq/ram/testscripts/cluster"
)

// newUnpolledCluster returns a cluster whose polling interval is so long that only requests start a fetch.
func newUnpolledCluster(b *testing.B, repo *gittest.Repo, source string) *cluster.GitCluster {
	return &cluster.GitCluster{
		Cluster: cluster.New(b, ""), Repo: repo, Spec: cluster.Spec{Nodes: cluster.ABC, UseDefaults: true},
		Source: source + "branch = \"main\"\ninterval = \"1h\"\n",
	}
}

// followOverHTTPS starts a cluster that fetches its spec from a fakeForge.
func followOverHTTPS(b *testing.B, repo *gittest.Repo, forge *fakeForge) *cluster.GitCluster {
	g := newUnpolledCluster(b, repo, fmt.Sprintf("url = %q\ntoken_file = %q\nca_file = %q\nwebhook_secret_file = %q\n",
		forge.url(), forge.token, forge.ca, forge.key))
	first := g.Commit("create the cluster")
	g.StartFromGit(forge.url(), "--git-token-file", forge.token, "--git-ca-file", forge.ca)
	g.AwaitCommit(first)
	return g
}

// BenchmarkPushToApplied compares two ways to apply a commit that needs a reload. One is a webhook followed by ramctrl
// source wait; the other is git fetch followed by ramctrl apply. They alternate on one cluster of three nodes. Both
// begin when the Git server has the commit, and fetch over HTTPS. The checkout between git fetch and ramctrl apply is
// not counted. The benchmark reports the medians and their ratio.
func BenchmarkPushToApplied(b *testing.B) {
	const rounds = 15
	for b.Loop() {
		repo, clone := gittest.New(b), gittest.New(b)
		forge := newFakeForge(b, repo)
		g := followOverHTTPS(b, repo, forge)
		b.Setenv("GIT_SSL_CAINFO", forge.ca)
		clone.Git("remote", "add", "origin", strings.Replace(forge.url(), "://", "://git:"+forgeToken+"@", 1))
		clone.Git("fetch", "--quiet")
		var webhook, manual []time.Duration
		for i := range 2 * rounds {
			value := fmt.Sprintf("%dMB", 10+i)
			g.Spec.Parameters = fmt.Sprintf("work_mem = %q", value)
			commit := g.Commit("set work_mem to " + value)
			g.AwaitConverged()
			leader := g.Leader()
			time.Sleep(time.Second + time.Duration(i)*37*time.Millisecond) // begins at another phase of ramd's timers
			if i%2 == 0 {
				webhook = append(webhook, elapsed(func() { sendWebhook(b, g.Addr(leader)); g.AwaitCommit(commit) }))
			} else {
				fetch := elapsed(func() { clone.Git("fetch", "--quiet") })
				clone.Git("checkout", "--quiet", commit)
				manual = append(manual, fetch+elapsed(func() {
					g.CtlOK("apply", filepath.Join(clone.Dir, cluster.GitSpecDir), "--auto-approve")
				}))
			}
			for _, node := range cluster.ABC {
				if got := g.Query(node, "SHOW work_mem"); !slices.Equal(got, []string{value}) {
					b.Fatalf("work_mem on %s is %v, want %s", node, got, value)
				}
			}
		}
		slices.Sort(webhook)
		slices.Sort(manual)
		b.ReportMetric(webhook[rounds/2].Seconds(), "s-webhook")
		b.ReportMetric(manual[rounds/2].Seconds(), "s-manual")
		b.ReportMetric(webhook[rounds/2].Seconds()/manual[rounds/2].Seconds(), "ratio")
		b.ReportMetric(0, "ns/op")
	}
}

func elapsed(f func()) time.Duration {
	begun := time.Now()
	f()
	return time.Since(begun)
}

func sendWebhook(b *testing.B, address string) {
	request, _ := http.NewRequestWithContext(b.Context(), http.MethodPost, "http://"+address+"/api/v1/source/webhook", nil)
	request.Header.Set("X-Gitlab-Token", webhookSecret)
	response, err := http.DefaultClient.Do(request)
	if err != nil {
		b.Fatal(err)
	}
	response.Body.Close()
	if response.StatusCode != http.StatusOK {
		b.Fatalf("the webhook returned %s", response.Status)
	}
}

// BenchmarkPolling measures the CPU time that a fetch without new commits adds to the leader's ramd, including git and
// its children. It reports the time per fetch, and its share of a core in percent at the default interval.
func BenchmarkPolling(b *testing.B) {
	b.Run("https", func(b *testing.B) {
		for b.Loop() {
			repo := gittest.New(b)
			forge := newFakeForge(b, repo)
			// Without a ca_file, git loads this file for every fetch.
			system, err := os.ReadFile("/etc/ssl/certs/ca-certificates.crt")
			if err != nil {
				b.Skip(err)
			}
			own, _ := os.ReadFile(forge.ca)
			if err := os.WriteFile(forge.ca, append(system, own...), 0o600); err != nil {
				b.Fatal(err)
			}
			reportPolling(b, followOverHTTPS(b, repo, forge))
		}
	})
	b.Run("ssh", func(b *testing.B) {
		for b.Loop() {
			repo := gittest.New(b)
			server := startGitea(b, repo)
			g := newUnpolledCluster(b, repo, server.sshSource())
			first := g.Commit("create the cluster")
			repo.Git("push", "--quiet", "origin", "main")
			g.StartFromGit(server.sshURL, server.sshFlags()...)
			g.AwaitCommit(first)
			reportPolling(b, g)
		}
	})
}

// reportPolling alternates between intervals with and without a fetch. The cost of a fetch includes the API request
// that starts it.
func reportPolling(b *testing.B, g *cluster.GitCluster) {
	const fetches, interval = 12, time.Second
	g.AwaitConverged()
	time.Sleep(5 * time.Second) // the leadership moves away from the primary's host
	leader := g.Leader()
	pid := g.FindProcess(leader, "ramd", "start").PID
	used := func() time.Duration { return cluster.CPUTime(b, pid) + cpuOfChildren(b, pid) }
	var withFetch, without time.Duration
	measure := func(fetch bool) time.Duration {
		before, begun := used(), time.Now()
		if fetch {
			if err := g.RequestAs(g.Token(), leader, http.MethodPost, "/source/sync", struct{}{}, &struct{}{}); err != nil {
				b.Fatal(err)
			}
		}
		time.Sleep(interval)
		after := used()
		if s, err := g.StatusOf(leader); err != nil || s.Source.FetchedAt.After(begun) != fetch || g.Leader() != leader {
			b.Fatalf("the measurement is invalid, perhaps because the machine is busy: fetch %t, source %+v, error %v",
				fetch, s.Source, err)
		}
		return after - before
	}
	for range fetches {
		withFetch += measure(true)
		without += measure(false)
	}
	each := (withFetch - without).Seconds() / fetches
	b.ReportMetric(each*1000, "ms-cpu/fetch")
	b.ReportMetric(each/spec.NewSource().Interval.Std().Seconds()*100, "%cpu")
	b.ReportMetric(0, "ns/op")
}

// cpuOfChildren returns the CPU time of the descendants of a process that have exited and were waited for.
//
// See https://man7.org/linux/man-pages/man5/proc_pid_stat.5.html.
func cpuOfChildren(b *testing.B, pid int) time.Duration {
	const tick = 10 * time.Millisecond // USER_HZ
	text, err := os.ReadFile(fmt.Sprintf("/proc/%d/stat", pid))
	if err != nil {
		b.Fatal(err)
	}
	fields := strings.Fields(string(text[strings.LastIndexByte(string(text), ')')+1:])) // from field 3
	user, _ := strconv.Atoi(fields[16-3])
	system, _ := strconv.Atoi(fields[17-3])
	return time.Duration(user+system) * tick
}
