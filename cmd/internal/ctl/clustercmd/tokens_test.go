package clustercmd

import (
	"context"
	"net/http"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/spf13/cobra"

	"github.com/ramhq/ram/cmd/internal/api"
	"github.com/ramhq/ram/cmd/internal/ctl/cli"
	"github.com/ramhq/ram/cmd/internal/ctl/ctltest"
	"github.com/ramhq/ram/reconcile/state/access"
	"github.com/ramhq/ram/spec"
)

func tokenCluster(t *testing.T) *ctltest.Cluster {
	return ctltest.NewCluster(t, func(a *cli.App) []*cobra.Command { return append(Commands(a), SecretsCommands(a)...) })
}

// Standard output can be redirected to create a token file.
func TestOnlyTheTokenIsOnStandardOutput(t *testing.T) {
	f := tokenCluster(t)
	created := api.TokenResponse{Token: "5ec4e7.a07", TokenInfo: api.TokenInfo{Name: "ci", Role: access.Viewer, Expires: time.Date(2027, 3, 24, 1, 2, 3, 0, time.UTC)}}
	f.Always("POST /tokens/create", created)
	got := ctltest.Operator{Cluster: f}.Run(t.Context(), "token", "create", "ci", "--role", "viewer", "--expires", "90d")
	if got.Code != 0 || got.Stdout != "5ec4e7.a07\n" || !strings.Contains(got.Stderr, "expires at 2027-03-24") || strings.Contains(got.Stderr, "5ec4e7") {
		t.Errorf("%+v", got)
	}
	var sent api.CreateTokenRequest
	f.Sent("POST /tokens/create", &sent)
	if sent.Name != "ci" || sent.Role != access.Viewer || sent.ValidFor != spec.Duration(90*24*time.Hour) {
		t.Errorf("unexpected request %+v", sent)
	}
	got = ctltest.Operator{Cluster: f}.Run(t.Context(), "token", "create", "ci", "--role", "viewer", "-o", "json")
	var out tokenOutput
	ctltest.DecodeOnly(t, got.Stdout, &out)
	if out.Format != cli.OutputFormat || out.Token != created.Token || out.Name != "ci" {
		t.Errorf("%+v", out)
	}
}

func TestInsufficientRoleIsReported(t *testing.T) {
	f := tokenCluster(t)
	const message = "this needs a token with the role admin, and token ann has the role viewer"
	f.On("GET /tokens", func(int, *http.Request) (any, error) {
		return nil, ctltest.HTTPError{Status: http.StatusForbidden, Message: message}
	})
	got := ctltest.Operator{Cluster: f}.Run(t.Context(), "token", "list")
	if got.Code != 1 || got.Stderr != "ramctrl: "+message+"\n" {
		t.Errorf("%+v", got)
	}
}

func TestTokenFlagErrors(t *testing.T) {
	for args, want := range map[string]string{
		"create ci":                           `required flag(s) "role" not set`,
		"create ci --role viewer --expires x": `"x" is not a duration such as 90d`,
		"rotate ci --keep-old -1h":            `"-1h" is not a duration`,
		"rotate ci --keep-old 99999999d":      "is not a duration",
	} {
		got := ctltest.Operator{Cluster: tokenCluster(t)}.Run(t.Context(), append([]string{"token"}, strings.Fields(args)...)...)
		if got.Code != 2 || !strings.Contains(got.Stderr, want) {
			t.Errorf("%s: %+v", args, got)
		}
	}
}

func TestAuditWarnsOfUnreachableNodes(t *testing.T) {
	f := tokenCluster(t)
	f.On("GET /audit", func(_ int, r *http.Request) (any, error) {
		since, err := time.Parse(time.RFC3339, r.URL.Query().Get("since"))
		if age := time.Since(since); err != nil || age < time.Hour || age > 2*time.Hour {
			t.Errorf("since %s, %v", since, err)
		}
		return api.AuditResponse{
			Entries: []api.AuditEntry{{At: time.Date(2026, 12, 24, 1, 2, 3, 0, time.UTC), Node: "a", Who: "ann", Remote: "10.0.0.12:8080", Client: "10.0.0.99:5123", Action: "Create a token with a role.", Status: 403, Result: "needs\x1b[2J more"}},
			Missing: map[string]string{"c": "connection refused"},
		}, nil
	})
	got := ctltest.Operator{Cluster: f}.Run(t.Context(), "audit", "--since", "1h")
	const want = "2026-12-24 01:02:03  a     ann  10.0.0.99  403     Create a token with a role: needs[2J more\n"
	if got.Code != 0 || !strings.HasSuffix(got.Stdout, want) || !strings.Contains(got.Stderr, "node c") || !strings.Contains(got.Stderr, "connection refused") {
		t.Errorf("%+v", got)
	}
}

// Each request continues from the latest entry of each node, because the clocks of the nodes may differ.
func TestAuditFollowsTheLogOfEachNode(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f, at := tokenCluster(t), time.Date(2026, 12, 24, 1, 2, 3, 4, time.UTC)
		entry := func(node, by string) []api.AuditEntry {
			return []api.AuditEntry{{At: at, Node: node, Who: "ann", By: by, Remote: "10.0.0.99:5123", Action: "Do it.", Status: 200}}
		}
		var requested [][]string
		f.On("GET /audit", func(before int, r *http.Request) (any, error) {
			after := r.URL.Query()["latest"]
			slices.Sort(after)
			requested = append(requested, after)
			switch before {
			case 0:
				return api.AuditResponse{Entries: entry("a", "ann"), Latest: map[string]time.Time{"a": at}, Missing: map[string]string{"c": "no response"}}, nil
			case 1:
				return nil, ctltest.ErrDown
			case 2:
				return api.AuditResponse{Entries: entry("b", "root"), Latest: map[string]time.Time{"a": at, "b": at.Add(time.Hour)}, Missing: map[string]string{"c": "no response"}}, nil
			}
			return api.AuditResponse{Latest: map[string]time.Time{"a": at, "b": at.Add(time.Hour)}}, nil
		})
		ctx, cancel := context.WithCancel(t.Context())
		time.AfterFunc(10*time.Second, cancel)
		got := ctltest.Operator{Cluster: f}.Run(ctx, "audit", "--follow")
		lines := strings.Split(strings.TrimSpace(got.Stdout), "\n")
		if got.Code != 0 || len(lines) != 3 || !strings.HasPrefix(lines[0], "TIME") || !strings.Contains(lines[1], "  a     ann  ") || !strings.Contains(lines[2], "  b     ann (root)  ") || strings.Count(got.Stderr, "node c") != 1 {
			t.Errorf("%+v", got)
		}
		a, b := "a=2026-12-24T01:02:03.000000004Z", "b=2026-12-24T02:02:03.000000004Z"
		if diff := cmp.Diff([][]string{nil, {a}, {a}, {a, b}}, requested[:4]); diff != "" {
			t.Error(diff)
		}
	})
}
