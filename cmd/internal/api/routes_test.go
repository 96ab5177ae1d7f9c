package api

import (
	"errors"
	"maps"
	"net/http"
	"net/http/httptest"
	"os"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/reconcile/state/access"
)

// The test calls each method of Client with example arguments. The request that the method sends, and the type that it
// returns, must match a route.
func TestClientMatchesTheRoutes(t *testing.T) {
	client := reflect.TypeFor[*Client]()
	for i := range client.NumMethod() {
		method := client.Method(i)
		sent := &sentRequest{}
		c, err := NewClient(ClientConfig{Addrs: []string{hostA}, Transport: sent})
		if err != nil {
			t.Fatal(err)
		}
		var body reflect.Type
		in := []reflect.Value{reflect.ValueOf(c), reflect.ValueOf(t.Context())}
		for j := 2; j < method.Type.NumIn(); j++ {
			in = append(in, example(method.Type.In(j)))
			if method.Type.In(j).Kind() == reflect.Struct {
				body = method.Type.In(j)
			}
		}
		method.Func.Call(in)
		at := slices.IndexFunc(Routes, func(r Route) bool {
			return r.Method == sent.method && Prefix+pathExample(r) == sent.path
		})
		if at < 0 {
			t.Errorf("Client.%s requests %s %s, which is not a route", method.Name, sent.method, sent.path)
			continue
		}
		r := Routes[at]
		if r.Request != nil && r.Request != body {
			t.Errorf("Client.%s sends %v, the route takes %v", method.Name, body, r.Request)
		}
		if resp := method.Type.Out(0); method.Type.NumOut() == 2 && resp != r.Response {
			t.Errorf("Client.%s returns %v, but the route returns %v", method.Name, resp, r.Response)
		}
		for _, name := range sent.query {
			if !slices.Contains(r.Query, name) {
				t.Errorf("Client.%s sends the parameter %s, which the route does not list", method.Name, name)
			}
		}
	}
}

// A route that is missing from Routes would compile in a client, but no server would have it.
func TestEveryRouteIsListed(t *testing.T) {
	text, err := os.ReadFile("routes.go")
	if err != nil {
		t.Fatal(err)
	}
	declared := regexp.MustCompile(`(\w+Route) += `).FindAllStringSubmatch(string(text), -1)
	for _, match := range declared {
		if !regexp.MustCompile(`\b` + match[1] + `\.route,`).Match(text) {
			t.Errorf("add %s to Routes", match[1])
		}
	}
	if len(declared) != len(Routes) {
		t.Errorf("routes.go declares %d routes, but Routes has %d", len(declared), len(Routes))
	}
}

func example(of reflect.Type) reflect.Value {
	v := reflect.New(of).Elem()
	switch {
	case of == reflect.TypeFor[state.FailoverKind]():
		v.SetString(string(state.KindFailover))
	case of == reflect.TypeFor[Action]():
		v.SetString(string(ActionRestart))
	case v.Kind() == reflect.String:
		v.SetString("latest")
	case v.CanUint():
		v.SetUint(7)
	}
	return v
}

// sentRequest is a transport that keeps the last request.
type sentRequest struct {
	method, path string
	query        []string
}

func (s *sentRequest) RoundTrip(r *http.Request) (*http.Response, error) {
	s.method, s.path, s.query = r.Method, r.URL.Path, slices.Collect(maps.Keys(r.URL.Query()))
	return respond(http.StatusOK, nil, "")()
}

func TestRoutesAreComplete(t *testing.T) {
	seen := make(map[string]bool)
	for _, r := range Routes {
		name := r.Method + " " + r.Path
		if seen[name] {
			t.Errorf("%s is listed twice", name)
		}
		seen[name] = true
		if r.Method != http.MethodGet && r.Method != http.MethodPost || !strings.HasPrefix(r.Path, "/") {
			t.Errorf("%s: the method is GET or POST, and the path begins with a slash", name)
		}
		if r.Role != Public && !slices.Contains(access.Roles(), r.Role) {
			t.Errorf("%s has no role", name)
		}
		if !slices.Contains([]ServedBy{Leader, PreferLeader, ThisNode}, r.ServedBy) {
			t.Errorf("%s does not specify which node serves it", name)
		}
		if r.Response == nil || r.Call == nil || (r.Request != nil) != (r.Method == http.MethodPost) {
			t.Errorf("%s: a route needs a response type, and a POST route a request type", name)
		}
		if !strings.HasSuffix(r.Summary, ".") || strings.Count(r.Summary, ". ") > 0 {
			t.Errorf("%s: the summary %q is not one sentence", name, r.Summary)
		}
	}
}

// A viewer can change nothing and cannot read passwords.
func TestRolesOfRoutes(t *testing.T) {
	for _, r := range Routes {
		changes := r.Method != http.MethodGet && r.Path != "/plan" && r.Path != "/backup/retention"
		if changes && (r.Role == Viewer || r.Role == Public) {
			t.Errorf("%s changes the cluster, but a viewer may use it", r.Path)
		}
		secret := slices.Contains([]reflect.Type{reflect.TypeFor[Credentials](), reflect.TypeFor[TokenResponse](), reflect.TypeFor[RotationStarted]()}, r.Response)
		if secret && r.Role != Admin {
			t.Errorf("%s returns a password or a token, but does not require the admin role", r.Path)
		}
	}
}

// pathExample returns a path that the pattern of a route matches.
func pathExample(r Route) string {
	return strings.NewReplacer("{number}", "7", "{node}", "latest", "{pid}", "7", "{event}", "7", "{id}", "latest", "{cause}", "failover", "{action}", "restart").Replace(r.Path)
}

// A client can send a body without Content-Length.
func TestDecodeBodyLimitsUnknownLength(t *testing.T) {
	request := httptest.NewRequest(http.MethodPost, Prefix+"/apply", strings.NewReader(strings.Repeat(" ", MaxBody+1)+"{}"))
	request.ContentLength = -1
	if err := decodeBody(request, &ApplyRequest{}); HTTPStatus(err) != http.StatusRequestEntityTooLarge {
		t.Error(err)
	}
}

// A ramd that is older than its client must not apply the part of a spec that it knows.
func TestDecodeBodyRejectsNestedUnknownFields(t *testing.T) {
	body := strings.NewReader(`{"spec": {"name": "orders", "nodes": [{"name": "a", "future": 1}]}}`)
	err := decodeBody(httptest.NewRequest(http.MethodPost, Prefix+"/apply", body), &ApplyRequest{})
	_, unknown := errors.AsType[UnknownFieldError](err)
	if HTTPStatus(err) != http.StatusBadRequest || !unknown || !strings.Contains(err.Error(), `"future"`) {
		t.Error(err)
	}
}

func TestNodeRefUnmarshalJSON(t *testing.T) {
	for text, want := range map[string]NodeRef{`{"node_id": 4}`: "4", `{"node_id": "4"}`: "4", `{"node_id": "db-4"}`: "db-4", `{}`: "", `{"node_id": 1.5}`: "!", `{"node_id": []}`: "!"} {
		var in RemoveNodeRequest
		err := decodeBody(httptest.NewRequest(http.MethodPost, "/", strings.NewReader(text)), &in)
		if want == "!" && HTTPStatus(err) != http.StatusBadRequest || want != "!" && (err != nil || in.Node != want) {
			t.Errorf("%s: %q, %v", text, in.Node, err)
		}
	}
}
