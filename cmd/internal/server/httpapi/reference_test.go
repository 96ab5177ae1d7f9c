package httpapi

import (
	"encoding"
	"flag"
	"fmt"
	"os"
	"path"
	"path/filepath"
	"reflect"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/ramhq/ram/cmd/internal/api"
	"github.com/ramhq/ram/cmd/internal/server/patroni"
)

var update = flag.Bool("update", false, "rewrite README.md")

const referenceFile = "../../api/README.md"

const introduction = `# The HTTP API of ramd

Written by a test from the routes and types of this package. After a change there: ` + "`go test ./cmd/internal/server/httpapi -update`" + `.

Every node answers at its API port (` + "`ports.api`, " + api.DefaultPort + ` by default). Send ` + "`Authorization: Bearer TOKEN`" + ` with the ` + "`admin.token`" + `
in ramd's data directory, or with a token of ` + "`ramctrl token create`" + `. Use https, and verify the node with the ` + "`ca.crt`" + ` in that directory: from other hosts, a token is
refused with http, because others on the network can read it. ramctrl is a client of this API.

Every answer is a JSON object: ` + "`success`, `data`, `code`, `message`" + ` (says what went wrong and what to do) and ` + "`timestamp`" + `.
The types below are those of ` + "`data`" + `. The body of a POST is JSON too; unknown fields, and unknown parameters in the URL, are an error. What needs no token takes any parameter.

Every ramd serves the same in the form of OpenAPI 3.1, from which clients can be generated, at ` + "`" + openAPIPath + "`" + `.

`

const afterStatuses = `
Errors, obstacles of a plan, refusals of a failover and problems have a stable ` + "`code`" + ` beside the message. Programs
should test the code, because messages may change. [code.go](../../../reconcile/state/code.go) lists the codes.

The api block of the spec can refuse an address (403), and too many requests or wrong tokens of one (429). With 429, the header Retry-After says how many seconds to wait.

## Requests

*Role* is the least role that a token needs. A viewer reads, but sees no credentials. An operator also does what keeps a cluster running as
its spec says. An admin also changes the spec, restores, deletes, and makes tokens. The ` + "`admin.token`" + ` has the role admin; ` + "`ramctrl token create`" + ` makes others.

*Answered by*: every node receives every request and forwards it to the leader if need be. "this node" is the node that receives it.

`

// statuses are those of errors.
var statuses = []struct {
	code    int
	meaning string
}{
	{400, "the request is wrong"},
	{401, "the token is missing, wrong or no longer valid"},
	{403, "the role of the token is not enough, and the message names the one that is needed; or the token has come without TLS"},
	{404, "there is no such path or thing"},
	{405, "the path has other methods, which the header Allow lists"},
	{409, "the cluster refuses; the message says why"},
	{412, "the cluster has changed since the plan was made: plan again"},
	{413, "the body is too large"},
	{415, "the body is not JSON: send the header `Content-Type: application/json`"},
	{421, "leadership is changing and nothing was done: send the request again"},
	{429, "the client has sent too many requests, or too many wrong tokens"},
	{503, "there is no leader: a majority of the voters must be up"},
}

func TestReferenceIsUpToDate(t *testing.T) {
	want := reference(t)
	if *update {
		if err := os.WriteFile(referenceFile, []byte(want), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	got, err := os.ReadFile(referenceFile)
	if err != nil {
		t.Fatal(err)
	}
	if diff := cmp.Diff(want, string(got)); diff != "" {
		t.Errorf("README.md is out of date; run go test ./cmd/internal/server/httpapi -update (-want +got):\n%s", diff)
	}
}

func reference(t *testing.T) string {
	var b strings.Builder
	b.WriteString(introduction + "| status | meaning |\n|---|---|\n")
	for _, s := range statuses {
		fmt.Fprintf(&b, "| %d | %s |\n", s.code, s.meaning)
	}
	b.WriteString(afterStatuses)
	w := &typeWriter{comments: readComments(t, filepath.Dir(referenceFile))}
	fmt.Fprintf(&b, "| below `%s` | role | answered by | request | answer | |\n|---|---|---|---|---|---|\n", api.Prefix)
	for _, r := range api.Routes {
		request := strings.Join(r.Query, ", ")
		if r.Request != nil {
			request = w.name(r.Request)
		} else if request != "" {
			request = "`?" + strings.Join(r.Query, "=` `") + "=`"
		}
		role := string(r.Role)
		if r.Role == api.Public {
			role = "no token"
		}
		fmt.Fprintf(&b, "| `%s %s` | %s | %s | %s | %s | %s |\n", r.Method, r.Path, role, r.AnsweredBy, request, w.name(r.Answer), r.Summary)
	}
	b.WriteString("\n`POST " + api.WebhookPath + "` starts a fetch of the Git source. It is authenticated by the secret of the " +
		"[webhook](../../../examples/guides/gitops.md#webhook) instead of a token.\n")
	b.WriteString("\n### Other names\n\nPrograms for similar daemons ask for these paths, which are the same requests. `GET " + metricsPath + "` returns the metrics of this node.\n\n| request | is |\n|---|---|\n")
	for _, a := range aliases {
		fmt.Fprintf(&b, "| `%s %s` | `%s %s` |\n", a.method, a.path, a.routeMethod, a.routePath)
	}
	b.WriteString("\n## Health checks\n\nFor load balancers, without a token, with GET, HEAD or OPTIONS. The status is 200 or 503. The answer is a " + w.name(reflect.TypeFor[patroni.Node]()) + ", without an envelope.\n" +
		"Browsers get the [live page](../../../examples/guides/monitor.md#in-a-browser) at `/` instead.\n" +
		"Conditions are `lag=16MB`, the largest allowed lag, `tag_NAME=VALUE`, a tag of the node, and for standbys `replication_state=streaming`.\n\n| path | 200 when | conditions |\n|---|---|---|\n")
	for _, c := range healthChecks {
		paths := strings.ReplaceAll(strings.ReplaceAll(c.paths, "{$}", ""), " ", "` `")
		fmt.Fprintf(&b, "| `%s` | %s | %s |\n", paths, c.when, map[bool]string{true: "yes"}[c.conditions])
	}
	b.WriteString("\n## Patroni's other paths\n\nPrograms written for Patroni read them, without a token, with GET. The answers have no envelope. [patroni](../server/patroni/doc.go) makes them.\n\n| path | answered by | answer |\n|---|---|---|\n")
	for _, p := range patroniPaths {
		fmt.Fprintf(&b, "| `%s` | %s | %s |\n", p.path, p.answeredBy, p.what)
	}
	b.WriteString("\n## Types\n\nTypes with a dot are in the Go packages of that name, where their fields are explained. Fields marked with * may be missing.\n")
	for i := 0; i < len(w.types); i++ { // describe adds types
		b.WriteString(w.describe(w.types[i]))
	}
	return b.String()
}

// typeWriter names types as they are in JSON, and describes those of this package.
type typeWriter struct {
	comments map[string]string // by "Type" and "Type.Field"
	types    []reflect.Type    // of this package, in order of their first use
}

func (w *typeWriter) name(t reflect.Type) string {
	text := reflect.TypeFor[encoding.TextMarshaler]()
	switch {
	case t == reflect.TypeFor[time.Time]():
		return "time"
	case t == reflect.TypeFor[time.Duration]():
		return "nanoseconds"
	case t.Kind() == reflect.Pointer:
		return w.name(t.Elem())
	case t == reflect.TypeFor[api.NodeRef]():
		return "number or string"
	case t.Implements(text) || t.Kind() == reflect.String:
		return "string"
	case t.Kind() == reflect.Slice || t.Kind() == reflect.Array:
		return "list of " + w.name(t.Elem())
	case t.Kind() == reflect.Map:
		return "object of " + w.name(t.Elem())
	case t.Kind() == reflect.Bool:
		return "boolean"
	case t.Kind() != reflect.Struct:
		return "number"
	case t.Name() == "":
		return ""
	}
	own := reflect.TypeFor[api.Envelope]().PkgPath()
	if t.PkgPath() != own {
		module := strings.TrimSuffix(own, "cmd/internal/api")
		return fmt.Sprintf("[%s.%s](../../../%s)", path.Base(t.PkgPath()), t.Name(), strings.TrimPrefix(t.PkgPath(), module))
	}
	known := false
	for _, other := range w.types {
		known = known || other == t
	}
	if !known {
		w.types = append(w.types, t)
	}
	return fmt.Sprintf("[%s](#%s)", t.Name(), strings.ToLower(t.Name()))
}

func (w *typeWriter) describe(t reflect.Type) string {
	var b strings.Builder
	fmt.Fprintf(&b, "\n### %s\n\n%s\n\n| field | type | |\n|---|---|---|\n", t.Name(), w.comments[t.Name()])
	for i := range t.NumField() {
		f := t.Field(i)
		name, options, _ := strings.Cut(f.Tag.Get("json"), ",")
		name = "`" + name + "`"
		if f.Anonymous {
			name = "all fields of"
		}
		if strings.HasPrefix(options, "omit") {
			name += " *"
		}
		fmt.Fprintf(&b, "| %s | %s | %s |\n", name, w.name(f.Type), w.comments[t.Name()+"."+f.Name])
	}
	return b.String()
}
