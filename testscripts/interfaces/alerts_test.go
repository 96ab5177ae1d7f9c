package interfaces

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/ramhq/ram/pg/pgtest/testenv"
	"github.com/ramhq/ram/spec/gitrepo/gittest"
	"github.com/ramhq/ram/testscripts/harness/cluster"
)

// monitoring is the directory of the example alerts and dashboard.
const monitoring = "../../examples/monitoring/"

func TestEveryAlertHasARunbook(t *testing.T) {
	rules, runbook := readExample(t, "alerts.yml"), readExample(t, "README.md")
	alerts := regexp.MustCompile(`alert: (\w+)\n`).FindAllStringSubmatch(rules, -1)
	for _, alert := range alerts {
		if !strings.Contains(runbook, "\n### "+alert[1]+"\n") {
			t.Errorf("README.md has no section for %s", alert[1])
		}
		if !strings.Contains(rules, "/examples/monitoring/README.md#"+strings.ToLower(alert[1])+"\n") {
			t.Errorf("%s has no link to README.md", alert[1])
		}
		if !strings.Contains(readExample(t, "alerts_test.yml"), `alertname="`+alert[1]+`"`) {
			t.Errorf("alerts_test.yml has no test for %s", alert[1])
		}
	}
	if documented := strings.Count(runbook, "\n### "); len(alerts) == 0 || documented != len(alerts) {
		t.Errorf("%d alerts exist, and README.md documents %d", len(alerts), documented)
	}
}

// TestAlertsAndDashboard monitors a cluster with a real Prometheus through a failover.
func TestAlertsAndDashboard(t *testing.T) {
	t.Parallel()
	cluster.NeedPrograms(t, "prometheus", "pgbouncer")
	checkWithPromtool(t)
	_, repository := cluster.EmptyRepository(t)
	s, r := cluster.ThreeNodes.WithBackups(cluster.RepositoryAt(repository)), cluster.NewReceiver(t)
	r.Up = true
	s.Node = map[string]string{"a": `site = "east"`, "b": `site = "east"`, "c": `site = "east"`} // for its metrics
	// The metrics of a further destination exist only if the cluster has one.
	s.Parameters += "archive_command = \"true\"\n"
	s.Cluster += cluster.WithPoolers.Cluster + r.Block() + declaredSlots
	repo := gittest.New(t) // the metrics of a Git source exist only if the cluster has one
	g := &cluster.GitCluster{
		Cluster: cluster.New(t, ""), Repo: repo, Spec: s.WithFailover(),
		Source: fmt.Sprintf("url = %q", repo.URL()),
	}
	first := g.Commit("create the cluster")
	g.StartFromGit(repo.URL())
	g.AwaitCommit(first)
	c := g.Cluster
	c.CheckHealthy()
	p := startPrometheus(t, c)
	c.BackUp()
	c.CtlOK("backup", "verify")
	for _, node := range cluster.ABC {
		lintMetrics(t, c, node)
	}

	lost := c.AwaitConverged().Primary
	c.KillTree(lost)
	c.Until("alerts report the lost node", func() bool {
		firing := p.firing()
		return strings.Contains(firing["RamdUnreachable"], c.Host(lost)) &&
			strings.Contains(firing["RamConditionError"], "node_unreachable on node "+lost) && firing["RamFailover"] != ""
	})
	c.Start(lost)
	c.CheckHealthy()
	c.Until("only the failover alert remains once the cluster is healthy", func() bool {
		firing := p.firing()
		return len(firing) == 1 && firing["RamFailover"] != ""
	})
	queries := append(p.metricsOfAlerts(), queriesOfDashboard(t)...)
	queries = cluster.Except(queries, "ramd_condition") // it has fired above, and a healthy cluster may have no series
	defer func() {
		if len(queries) > 0 {
			t.Errorf("no data for %q", queries)
		}
	}()
	c.Until("every query returns data", func() bool { // some are missing while the leader changes
		queries = slices.DeleteFunc(queries, p.hasData)
		return len(queries) == 0
	})
}

func readExample(t *testing.T, name string) string {
	t.Helper()
	text, err := os.ReadFile(monitoring + name)
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

// checkWithPromtool validates the example files with promtool, and checks that each alert fires.
func checkWithPromtool(t *testing.T) {
	t.Helper()
	for _, args := range [][]string{
		{"promtool", "check", "config", monitoring + "prometheus.yml"},
		{"promtool", "test", "rules", monitoring + "alerts_test.yml"},
		{"amtool", "check-config", monitoring + "alertmanager.yml"},
	} {
		if out, err := exec.CommandContext(t.Context(), args[0], args[1:]...).CombinedOutput(); err != nil &&
			!errors.Is(err, exec.ErrNotFound) {
			t.Errorf("%s: %v\n%s", strings.Join(args, " "), err, out)
		}
	}
}

// lintMetrics lints a node's metrics with promtool. Only names inherited from other projects may be flagged.
func lintMetrics(t *testing.T, c *cluster.Cluster, node string) {
	t.Helper()
	response, err := http.Get("http://" + c.Host(node) + ":9090/metrics")
	if err != nil {
		t.Fatal(err)
	}
	defer response.Body.Close()
	cmd := exec.CommandContext(t.Context(), "promtool", "check", "metrics")
	cmd.Stdin = response.Body
	out, _ := cmd.CombinedOutput()
	for line := range strings.Lines(string(out)) {
		if name, _, _ := strings.Cut(line, " "); !slices.Contains(inheritedNames, name) {
			t.Errorf("node %s: %s", node, line)
		}
	}
}

// prometheus is a Prometheus server that monitors a cluster. It uses the example alerts, without their delays.
type prometheus struct {
	t       *testing.T
	address string
}

func startPrometheus(t *testing.T, c *cluster.Cluster) prometheus {
	t.Helper()
	dir, p := t.TempDir(), prometheus{t, c.Host("a") + ":9091"}
	config := strings.NewReplacer("interval: 10s", "interval: 1s", "localhost:9093",
		c.Host("a")+":9093").Replace(readExample(t, "prometheus.yml"))
	for i, node := range cluster.ABC {
		config = strings.ReplaceAll(config, fmt.Sprintf("10.0.0.1%d:", i+1), c.Host(node)+":")
	}
	for name, text := range map[string]string{
		"prometheus.yml": config,
		"alerts.yml":     regexp.MustCompile(`\n +for: .*`).ReplaceAllString(readExample(t, "alerts.yml"), ""),
	} {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	cmd := exec.Command("prometheus", "--config.file="+filepath.Join(dir, "prometheus.yml"),
		"--storage.tsdb.path="+filepath.Join(dir, "data"), "--web.listen-address="+p.address)
	testenv.Start(t, cmd)
	return p
}

// get queries the Prometheus API and decodes the response's data.
func (p prometheus) get(path string, data any) error {
	response, err := http.Get("http://" + p.address + "/api/v1/" + path)
	if err != nil {
		return err
	}
	defer response.Body.Close()
	text, err := io.ReadAll(response.Body)
	if err == nil && response.StatusCode != http.StatusOK {
		err = errors.New(string(text))
	}
	if err != nil {
		return err
	}
	return json.Unmarshal(text, &struct{ Data any }{data})
}

// firing returns the summaries of the firing alerts, by name.
func (p prometheus) firing() map[string]string {
	var all struct {
		Alerts []struct {
			Labels, Annotations map[string]string
			State               string
		}
	}
	if err := p.get("alerts", &all); err != nil {
		return map[string]string{"": err.Error()} // it is still starting
	}
	firing := map[string]string{}
	for _, a := range all.Alerts {
		if a.State == "firing" && a.Labels["code"] != "disk_space" { // that depends on the test machine
			firing[a.Labels["alertname"]] += a.Annotations["summary"]
		}
	}
	return firing
}

// hasData reports whether a query returns data. An invalid query fails the test.
func (p prometheus) hasData(query string) bool {
	var found struct{ Result []any }
	if err := p.get("query?query="+url.QueryEscape(query), &found); err != nil {
		p.t.Errorf("%s: %v", query, err)
		return true
	}
	return len(found.Result) > 0
}

// metricsOfAlerts checks that Prometheus could evaluate each alert, and returns the metrics that the alerts use. The
// alert expressions themselves return no data for a healthy cluster.
func (p prometheus) metricsOfAlerts() (names []string) {
	p.t.Helper()
	var all struct {
		Groups []struct {
			Rules []struct{ Name, Query, Health, LastError string }
		}
	}
	if err := p.get("rules", &all); err != nil || len(all.Groups) != 1 {
		p.t.Fatalf("%+v, %v", all, err)
	}
	for _, rule := range all.Groups[0].Rules {
		if rule.Health != "ok" {
			p.t.Errorf("%s is %s: %s", rule.Name, rule.Health, rule.LastError)
		}
		names = append(names, regexp.MustCompile(`\b(?:up|(?:ramd|pg)_\w+)\b`).FindAllString(rule.Query, -1)...)
	}
	return names
}

func queriesOfDashboard(t *testing.T) (queries []string) {
	t.Helper()
	type query struct{ Expr string }
	var board struct {
		Panels      []struct{ Targets []query }
		Annotations struct{ List []query }
	}
	if err := json.Unmarshal([]byte(readExample(t, "dashboard.json")), &board); err != nil {
		t.Fatal(err)
	}
	all := board.Annotations.List
	for _, panel := range board.Panels {
		all = append(all, panel.Targets...)
	}
	variables := strings.NewReplacer("$cluster", cluster.Name, "$__rate_interval", "1m")
	for _, q := range all {
		queries = append(queries, variables.Replace(q.Expr))
	}
	if len(queries) < 10 {
		t.Errorf("the dashboard has only the queries %q", queries)
	}
	return queries
}
