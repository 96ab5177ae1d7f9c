package httpapi

import (
	"encoding"
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"reflect"
	"slices"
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

Generated from the routes and types of this package. To regenerate it, run ` + "`go test ./cmd/internal/server/httpapi -update`" + `.

Every node serves the API on its API port (` + "`ports.api`, " + api.DefaultPort + ` by default). Send ` + "`Authorization: Bearer TOKEN`" + ` with the ` + "`admin.token`" + `
in ramd's data directory, or with a token from ` + "`ramctrl secrets token create`" + `. Use https, and verify the node with the ` + "`ca.crt`" + ` in that directory: a token sent from another host
over http is rejected, because it could have been intercepted. ramctrl is a client of this API.

Every response is a JSON object: ` + "`success`, `data`, `code`, `message`" + ` (the error and the next action) and ` + "`timestamp`" + `.
The types below are those of ` + "`data`" + `. The body of a POST is JSON too; unknown fields and query parameters are errors, except that endpoints without authentication ignore unknown parameters.

Every ramd serves an OpenAPI 3.1 document, from which clients can be generated, at ` + "`" + openAPIPath + "`" + `.
The routes and fields in that document are [stable](../../../examples/guides/stability.md#http-api). Responses may have further fields, which are internal.

`

const afterStatuses = `
Errors, plan blockers, failover rejections and problems have a stable ` + "`code`" + ` in addition to the message. Clients
should test the code, because messages may change. [code.go](../../../reconcile/state/code.go) lists the codes.

The api block of the spec can block an address (403) and rate-limit its requests and invalid tokens (429). With 429, the Retry-After header gives the delay in seconds.

## Requests

*Role* is the minimum role that a token needs. A viewer has read access, except to credentials. An operator can also run routine operations that do not change
the spec. An admin can also change the spec, restore, delete and manage tokens. The ` + "`admin.token`" + ` has the role admin; ` + "`ramctrl secrets token create`" + ` creates other tokens.

*Served by*: any node accepts any request and forwards it to the leader if necessary. "this node" is the node that receives it.

`

// statuses describes the HTTP statuses of errors.
var statuses = []struct {
	code    int
	meaning string
}{
	{400, "the request is invalid"},
	{401, "the token is missing, invalid, expired or revoked"},
	{403, "the token's role is insufficient (the message names the required role), or the token was sent without TLS"},
	{404, "there is no such path or resource"},
	{405, "the method is not supported; the Allow header lists those that are"},
	{409, "the cluster rejected the request; the message gives the reason"},
	{412, "the cluster has changed since the plan was made: plan again"},
	{413, "the body is too large"},
	{415, "the body is not JSON: send the header `Content-Type: application/json`"},
	{421, "leadership is changing and the request had no effect: retry it"},
	{429, "the client has sent too many requests, or too many invalid tokens"},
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
	fmt.Fprintf(&b, "| below `%s` | role | served by | request | response | |\n|---|---|---|---|---|---|\n", api.Prefix)
	var internal strings.Builder
	for _, r := range api.Routes {
		if r.Internal {
			fmt.Fprintf(&internal, "| `%s %s` | %s | %s |\n", r.Method, r.Path, r.Role, r.Summary)
			continue
		}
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
		fmt.Fprintf(&b, "| `%s %s` | %s | %s | %s | %s | %s |\n", r.Method, r.Path, role, r.ServedBy, request, w.name(r.Response), r.Summary)
	}
	b.WriteString("\n`POST " + api.WebhookPath + "` starts a fetch of the Git source. It is authenticated by the secret of the " +
		"[webhook](../../../examples/guides/gitops.md#webhook) instead of a token.\n")
	b.WriteString("\n### Aliases\n\nThese paths are provided for clients of similar daemons. `GET " + metricsPath + "` returns the metrics of this node.\n\n| alias | request |\n|---|---|\n")
	for _, a := range aliases {
		fmt.Fprintf(&b, "| `%s %s` | `%s %s` |\n", a.method, a.path, a.routeMethod, a.routePath)
	}
	fmt.Fprintf(&b, "\n### Internal routes\n\nramctrl and the live page use these routes, which may change in any release. "+
		"In scripts, run ramctrl instead.\n\n| below `%s` | role | |\n|---|---|---|\n%s", api.Prefix, &internal)
	b.WriteString("\n## Health checks\n\nFor load balancers, without a token, with GET, HEAD or OPTIONS. The status is 200 or 503. The response is a " + w.name(reflect.TypeFor[patroni.Node]()) + ", without an envelope.\n" +
		"Browsers get the [live page](../../../examples/guides/handbook.md#web-interface) at `/` instead.\n" +
		"Conditions are `lag=16MB`, the largest allowed lag, `tag_NAME=VALUE`, a tag of the node, and for standbys `replication_state=streaming`.\n\n| path | 200 when | conditions |\n|---|---|---|\n")
	for _, c := range healthChecks {
		paths := strings.ReplaceAll(strings.ReplaceAll(c.paths, "{$}", ""), " ", "` `")
		fmt.Fprintf(&b, "| `%s` | %s | %s |\n", paths, c.when, map[bool]string{true: "yes"}[c.conditions])
	}
	b.WriteString("\n## Patroni's other paths\n\nClients written for Patroni can GET these paths without a token. The responses have no envelope. [patroni](../server/patroni/doc.go) builds them.\n\n| path | served by | response |\n|---|---|---|\n")
	for _, p := range patroniPaths {
		fmt.Fprintf(&b, "| `%s` | %s | %s |\n", p.path, p.servedBy, p.summary)
	}
	b.WriteString("\n## Types\n\nThe [OpenAPI document](../server/httpapi/openapi.json) describes the types without a link. Fields marked with * may be omitted.\n")
	for i := 0; i < len(w.types); i++ { // describe adds types
		b.WriteString(w.describe(t, w.types[i]))
	}
	return b.String()
}

// typeWriter names Go types by their JSON representation, and describes the types of package api.
type typeWriter struct {
	comments map[string]string // by "Type" and "Type.Field"
	types    []reflect.Type    // those of package api, in order of first use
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
	case slices.Contains(opaqueTypes, t):
		return "opaque object"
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
	if t.PkgPath() != ownPackage {
		return componentName(t)
	}
	if !slices.Contains(w.types, t) {
		w.types = append(w.types, t)
	}
	return fmt.Sprintf("[%s](#%s)", t.Name(), strings.ToLower(t.Name()))
}

func (w *typeWriter) describe(test *testing.T, t reflect.Type) string {
	var b strings.Builder
	fmt.Fprintf(&b, "\n### %s\n\n%s\n\n| field | type | |\n|---|---|---|\n", t.Name(), w.comments[t.Name()])
	for _, f := range stableFieldsOf(test, t) {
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
