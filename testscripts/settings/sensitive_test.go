package settings

import (
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/ramhq/ram/testscripts/harness/cluster"
	"github.com/ramhq/ram/testscripts/openapi"
)

const plantedVariables = `variable "planted" {
  sensitive = true
}
variable "fallback" {
  sensitive = true
  default   = "` + cluster.PlantedMarker + `-default"
}
`

func TestSensitiveValuesReachNoOutput(t *testing.T) {
	t.Parallel()
	base := cluster.Spec{Nodes: []string{"a"}}
	c := cluster.NewHealthy(t, base)

	planted := base
	planted.Parameters = `"myext.key" = var.planted` + "\n"
	planted.Postgres = `hba = ["host all ${var.planted} all reject"]` + "\n" + `ident = ["m ${var.fallback} nobody"]` + "\n"
	planted.Node = map[string]string{"a": `parameters = { "myext.node" = "x-${var.planted}" }`}
	dir := t.TempDir()
	specFile, planFile, observedFile := filepath.Join(dir, "c.hcl"), filepath.Join(dir, "plan"), filepath.Join(dir,
		"observed")
	cluster.WriteFile(t, specFile, c.Text(plantedVariables+planted.String()))
	first, second := "--var=planted="+cluster.PlantedMarker+"1", "--var=planted="+cluster.PlantedMarker+"2"

	ctl := func(t *testing.T, args ...string) string {
		t.Helper()
		r := c.Ctl(args...)
		if r.Code != 0 {
			t.Fatalf("%q: %s", args, r)
		}
		checkNoMarker(t, args[0], r.String())
		return r.Stdout
	}
	awaitValue := func(want string) {
		c.Until("PostgreSQL has the value", func() bool {
			return c.Query("a", "SELECT coalesce(current_setting('myext.key', true), '')")[0] == want
		})
	}

	c.Part("a saved plan delivers values that it does not contain", func(t *testing.T) {
		cluster.CheckContains(t, ctl(t, "plan", specFile, first, "--out", planFile), "myext.key", "(sensitive)")
		ctl(t, "apply", planFile, "--auto-approve")
		awaitValue(cluster.PlantedMarker + "1")
		cluster.CheckContains(t, c.ReadData("a", "pg_hba.conf"), cluster.PlantedMarker+"1")
	})
	c.Part("a new value is a change, and a rollback restores the old one", func(t *testing.T) {
		ctl(t, "apply", specFile, second, "--auto-approve")
		awaitValue(cluster.PlantedMarker + "2")
		ctl(t, "rollback", "2", "--auto-approve")
		awaitValue(cluster.PlantedMarker + "1")
		c.AwaitConverged()
		ctl(t, "plan", specFile, first, "--detailed-exitcode", "--save-observed", observedFile)
		cluster.CheckContains(t, ctl(t, "plan", specFile, first, "--detailed-exitcode", "--observed", observedFile),
			"were not compared")
		cluster.CheckContains(t, ctl(t, "spec", "pull", specFile, first), "already matches the current revision")
	})
	c.Part("errors of PostgreSQL are redacted", func(t *testing.T) {
		broken := planted
		broken.Parameters += "shared_preload_libraries = var.planted"
		r := c.TryApply(plantedVariables+broken.String(), "--var=planted="+cluster.PlantedMarker+"3")
		checkNoMarker(t, "a rejected apply", r.String())
		if r.Code != 1 || !strings.Contains(r.String(), `"(sensitive)"`) {
			t.Errorf("apply of a missing library does not fail with a redacted error: %s", r)
		}
	})
	c.Part("drift is redacted", func(t *testing.T) {
		c.CtlOK("pause")
		c.Append("a", "postgresql.auto.conf", "myext.key = '"+cluster.PlantedMarker+"-manual'\n")
		c.Until("the plan shows the drift", func() bool {
			return strings.Contains(ctl(t, "plan"), "myext.key (ALTER SYSTEM)")
		})
		searchRoutes(t, c, c.Token(), http.MethodGet)
		c.CtlOK("resume")
		c.AwaitConverged()
	})
	c.Part("no route, command, file or log has a value", func(t *testing.T) {
		viewer := c.CreateToken("create", "eve", "--role", "viewer")
		searchRoutes(t, c, c.Token(), http.MethodGet)
		searchRoutes(t, c, viewer, http.MethodPost) // a viewer changes nothing
		commands := commandsBelow(c)
		if len(commands) < 40 {
			t.Fatalf("only these commands were found: %q", commands)
		}
		for _, command := range commands {
			checkNoMarker(t, fmt.Sprint(command), c.CtlAs(viewer, command...).String())
			checkNoMarker(t, fmt.Sprint(command), c.CtlAs(viewer, append(command, "-o", "json")...).String())
		}
		for _, command := range [][]string{
			{"history", "2"},
			{"history", "3"},
			{"history", "4"},
			{"audit"},
			{"validate", specFile, first},
		} {
			ctl(t, command...)
			ctl(t, append(command, "-o", "json")...)
		}
		for _, table := range []string{"STATUS", "HEALTH", "NODES", "REPLICATION", "EVENTS", "BACKUPS", "METRICS"} {
			checkNoMarker(t, "SHOW "+table, c.Console("a", "SHOW "+table))
		}
		for _, path := range []string{planFile, observedFile, c.LogFile("a")} {
			text, err := os.ReadFile(path)
			if err != nil {
				t.Fatal(err)
			}
			checkNoMarker(t, path, string(text))
		}
	})
	c.Part("a slot is dropped only with --allow-destroy", func(t *testing.T) { removeDeclaredSlot(t, c, base) })
	c.Part("input that other tools accept is valid", func(t *testing.T) {
		foreign, started := base, c.StartedAt("a")["a"]
		foreign.Parameters, foreign.Postgres = "wal_log_hints = true\nhot_standby = \"yes\"", `hba = ["host all nobody 0/0 reject"]`+"\n"
		c.Apply(foreign.String())
		rule := c.Query("a", "SELECT address || '/' || netmask FROM pg_hba_file_rules WHERE user_name = '{nobody}'")
		if !slices.Equal(rule, []string{"0.0.0.0/0.0.0.0"}) || !c.StartedAt("a")["a"].Equal(started) {
			t.Errorf("PostgreSQL was restarted, or reads 0/0 as %q", rule)
		}
		var backups []any
		if err := c.Get("a", "/backup/list", &backups); err != nil || backups == nil {
			t.Errorf("backups without a repository: %v, %v", backups, err)
		}
	})
}

func checkNoMarker(t *testing.T, what, output string) {
	t.Helper()
	if i := strings.Index(output, cluster.PlantedMarker); i >= 0 {
		t.Errorf("%s shows a sensitive value: %s", what, output[max(0, i-200):min(len(output), i+100)])
	}
}

// searchRoutes requests every route of the OpenAPI document that has the method, and searches the responses.
func searchRoutes(t *testing.T, c *cluster.Cluster, token, method string) {
	t.Helper()
	request := func(method, path string) string {
		r, err := http.NewRequestWithContext(t.Context(), method, "http://"+c.Addr("a")+path, http.NoBody)
		if err != nil {
			t.Fatal(err)
		}
		r.Header.Set("Authorization", "Bearer "+token)
		response, err := http.DefaultClient.Do(r)
		if err != nil {
			t.Fatal(err)
		}
		defer response.Body.Close()
		body, err := io.ReadAll(response.Body)
		if err != nil || response.StatusCode == http.StatusUnauthorized || response.StatusCode == http.StatusTooManyRequests {
			t.Fatalf("%s %s: %s, %v", method, path, response.Status, err)
		}
		return string(body)
	}
	routes, err := openapi.Requests([]byte(request(http.MethodGet, "/api/v1/openapi.json")))
	if err != nil || !slices.ContainsFunc(routes, func(r openapi.Request) bool { return r.Path == "/api/v1/spec" }) {
		t.Fatalf("the OpenAPI document has no routes: %v", err)
	}
	examples := strings.NewReplacer("{number}", "2", "{action}", "restart", "{cause}", "switchover", "{event}", "latest",
		"{id}", "latest")
	for _, r := range routes {
		if r.Method == method {
			checkNoMarker(t, method+" "+r.Path, request(method, examples.Replace(r.Path)))
		}
	}
}

// commandsBelow returns the subcommands of a command of ramctrl, recursively, as its shell completion lists them.
func commandsBelow(c *cluster.Cluster, parent ...string) (commands [][]string) {
	help := c.Ctl(append([]string{"help"}, parent...)...).Stdout
	for line := range strings.Lines(c.Ctl(slices.Concat([]string{"__complete"}, parent, []string{""})...).Stdout) {
		name, description, _ := strings.Cut(strings.TrimSpace(line), "\t")
		// Completion also lists arguments, which the help does not describe. ramctrl dev would start another cluster.
		if description == "" || !strings.Contains(help, description) || name == "dev" || name == "help" {
			continue
		}
		command := slices.Clip(slices.Concat(parent, []string{name}))
		commands = append(append(commands, command), commandsBelow(c, command...)...)
	}
	return commands
}
