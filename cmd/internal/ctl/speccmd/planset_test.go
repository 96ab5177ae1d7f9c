package speccmd

import (
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/ramhq/ram/cmd/internal/api"
	"github.com/ramhq/ram/cmd/internal/ctl/ctltest"
	"github.com/ramhq/ram/cmd/internal/render"
	"github.com/ramhq/ram/reconcile/planner"
)

func TestARecursivePlanDoesNotTrustACommit(t *testing.T) {
	specWith := func(host string) string {
		return "cluster \"orders\" {\n  postgres { version = 15 }\n  node \"a\" { host = " + host + " }\n}\n"
	}
	for _, c := range []struct{ rule, host, tokens, tracked, want string }{
		{"a host cannot contain a token", `"${file("one.token")}.example.org"`, "./one.token", "orders.hcl", "env() or file()"},
		{"a token file from a commit", `"192.0.2.1"`, "./one.token", "one.token", "Git tracks the token file one.token"},
		{"a tokens file from a commit", `"192.0.2.1"`, "secret.ca", "tokens", "Git tracks the token file tokens"},
	} {
		t.Run(c.rule, func(t *testing.T) {
			t.Chdir(t.TempDir())
			files := map[string]string{"orders.hcl": specWith(c.host), "one.token": "secret.ca", "tokens": "orders " + c.tokens}
			for path, text := range files {
				if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
					t.Fatal(err)
				}
			}
			for _, args := range [][]string{{"init"}, {"add", c.tracked}} {
				if output, err := exec.Command("git", args...).CombinedOutput(); err != nil {
					t.Fatalf("%v: %s", err, output)
				}
			}
			f := newCluster(t)
			f.On("POST /plan", func(_ int, r *http.Request) (any, error) {
				t.Errorf("%s was contacted", r.URL.Host)
				return api.PlanResponse{}, nil
			})
			got := ctltest.Operator{Cluster: f}.Run(t.Context(), "plan", "-r", ".", "--tokens-file", "tokens", "-o", "json")
			if got.Code != 1 || !strings.Contains(got.Stdout, c.want) {
				t.Errorf("got %+v, want the problem %q", got, c.want)
			}
		})
	}
}

func TestARecursivePlanReportsEveryCluster(t *testing.T) {
	t.Chdir(t.TempDir())
	files := map[string]string{
		"secrets/one.token": ctltest.Token + "\n",
		"secrets/tokens": fmt.Sprintf("# tokens\nbyname %s\nbypath wrong\nall/bypath.hcl ./one.token\ndown %[1]s\nremote %[1]s\n",
			ctltest.Token),
	}
	want := map[string]struct{ host, problem string }{
		"byname":  {"127.0.0.1", ""},
		"bypath":  {"127.0.0.2", ""},
		"down":    {"127.0.0.3", "127.0.0.3"},
		"remote":  {"192.0.2.1", "clear text"},
		"missing": {"127.0.0.4", "has no token for this cluster"},
	}
	for name, c := range want {
		files["all/"+name+".hcl"] = fmt.Sprintf(
			"cluster %q {\n  postgres { version = 15 }\n  node \"a\" { host = %q }\n}\n", name, c.host)
	}
	for path, text := range files {
		if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	f := newCluster(t)
	f.On("POST /plan", func(_ int, r *http.Request) (any, error) {
		name, up := map[string]string{"127.0.0.1": "byname", "127.0.0.2": "bypath"}[r.URL.Hostname()]
		if !up {
			return nil, ctltest.HTTPError{Status: http.StatusInternalServerError, Message: "failure on " + r.URL.Hostname()}
		}
		return api.PlanResponse{Plan: planner.Plan{Cluster: name}}, nil
	})
	got := ctltest.Operator{Cluster: f}.Run(t.Context(), "plan", "-r", "all", "--tokens-file", "secrets/tokens", "-o", "json")
	var set render.PlanSet
	ctltest.DecodeOnly(t, got.Stdout, &set)
	if got.Code != 1 || len(set.Clusters) != len(want) || set.Outcomes[render.OutcomeUnchanged] != 2 {
		t.Errorf("%+v", got)
	}
	for _, c := range set.Clusters {
		if problem := want[c.Cluster].problem; !strings.Contains(c.Error, problem) || (problem == "") != (c.Plan != nil) {
			t.Errorf("%+v, want the problem %q", c, problem)
		}
	}
	if got := (ctltest.Operator{Cluster: f}).Run(t.Context(), "plan", "-r", "all"); got.Code != 2 {
		t.Errorf("without a tokens file: %+v", got)
	}
}
