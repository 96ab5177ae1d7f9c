package httpapi

import (
	"encoding/json"
	"fmt"
	"maps"
	"net/http"
	"os"
	"reflect"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/ramhq/ram/cmd/internal/api"
	"github.com/ramhq/ram/cmd/internal/server/patroni"
)

func TestOpenAPIIsUpToDate(t *testing.T) {
	const internalPath = "../../../../testscripts/openapi/internal.json"
	internal, err := os.ReadFile(internalPath)
	if err != nil {
		t.Fatal(err)
	}
	for _, file := range []struct {
		path     string
		content  *[]byte
		document object
	}{
		{"openapi.json", &openAPI, openAPIDocument(t, false)},
		{internalPath, &internal, openAPIDocument(t, true)},
	} {
		want := layOut(file.document, "") + "\n"
		if *update {
			if err := os.WriteFile(file.path, []byte(want), 0o644); err != nil {
				t.Fatal(err)
			}
			*file.content = []byte(want)
		}
		if diff := cmp.Diff(strings.Split(want, "\n"), strings.Split(string(*file.content), "\n")); diff != "" {
			t.Errorf("%s is out of date; run go test ./cmd/internal/server/httpapi -update (-want +got):\n%s", file.path, diff)
		}
	}
}

// topics are the groups of routes in the document, with the first segments of their paths.
var topics = []struct{ name, about, paths string }{
	{"cluster", "Status, events and maintenance of the cluster and its nodes.", "status nodes overview preview events runs observed barrier restart reload reinit clean reserve pause resume cluster replication notify sessions logs bug-report"},
	{"activity", "The load of the servers, and what fills their disks.", "activity"},
	{"node", "The ramd that receives the request.", "info stop health node log-level"},
	{"spec", "The desired state of the cluster, its history and plans.", "spec history drift plan pending apply"},
	{"source", "The Git branch that the cluster follows.", "source"},
	{"failover", "Failover and switchover.", "preflight failover switchover takeover decisions"},
	{"operation", "Multi-step operations, such as restores and upgrades.", "operations upgrade"},
	{"backup", "Backups and restores.", "backup backups"},
	{"access", "Tokens, passwords and the audit log.", "tokens audit credentials secrets"},
	{"health checks", "For load balancers and monitoring. They need no token.", ""},
	{"patroni", "For clients written for Patroni. They need no token.", ""},
}

// parameters describes the query and path parameters.
var parameters = map[string]object{
	"pid":                 {{"description", "The process ID of the session."}, {"schema", object{{"type", "integer"}, {"minimum", 1}}}, {"example", 7}},
	"source":              {{"description", "The program whose log is returned."}, {"schema", object{{"type", "string"}, {"enum", []string{"ramd", "postgres", "guard", "pooler"}}}}, {"example", "ramd"}},
	"period":              {{"description", "The length of the history, from 1m to 24h; defaults to 1h."}, {"schema", object{{"type", "string"}}}, {"example", "1h"}},
	"watch":               {{"description", "How long to observe the statements, from 1s to 10s. Without it, the figures are those since the statistics were reset."}, {"schema", object{{"type", "string"}}}, {"example", "1s"}},
	"database":            {{"description", "The only database to measure; defaults to all."}, {"schema", object{{"type", "string"}}}, {"example", "postgres"}},
	"cursor":              {{"description", "The cursor of an earlier response, as JSON."}, {"schema", object{{"type", "string"}}}, {"example", "{}"}},
	"number":              {{"description", "The number of the revision, run or operation."}, {"schema", object{{"type", "integer"}, {"minimum", 0}}}, {"example", 7}},
	"event":               {{"description", "The number of an event, or latest."}, {"schema", object{{"type", "string"}}}, {"example", "latest"}},
	"id":                  {{"description", "The ID of a backup, or latest; for a commit, its ID or at least the first seven digits."}, {"schema", object{{"type", "string"}}}, {"example", "latest"}},
	"action":              {{"description", "The action to preview."}, {"schema", object{{"type", "string"}, {"enum", []string{"switchover", "restart", "pause", "resume", "backup"}}}}, {"example", "restart"}},
	"zone":                {{"description", "The time zone for formatted times, in minutes east of UTC."}, {"schema", object{{"type", "integer"}}}, {"example", 60}},
	"time":                {{"description", "The time to restore. The default is the present."}, {"schema", object{{"type", "string"}, {"format", "date-time"}}}, {"example", "2026-11-22T13:05:00Z"}},
	"point":               {{"description", "The name of a restore point, which replaces time."}, {"schema", object{{"type", "string"}}}, {"example", "before-migration"}},
	"backup":              {{"description", "The ID of a backup, whose end replaces time and point."}, {"schema", object{{"type", "string"}}}, {"example", "20261122T030000Z-daily"}},
	"cause":               {{"description", "The operation to preview."}, {"schema", object{{"type", "string"}, {"enum", []string{"failover", "switchover"}}}}, {"example", "switchover"}},
	"from":                {{"description", "The number of the revision to compare with."}, {"schema", object{{"type", "integer"}, {"minimum", 1}}}, {"example", 6}},
	"after":               {{"description", "The number of the last event received. Without it, the latest events are returned."}, {"schema", object{{"type", "integer"}, {"minimum", 0}}}, {"example", 7}},
	"latest":              {{"description", "A node and the time of its latest entry, from an earlier response; repeat for each node."}, {"schema", object{{"type", "string"}}}, {"example", "a=2026-01-31T03:00:00Z"}},
	"offset":              {{"description", "The position in the dump, in bytes."}, {"schema", object{{"type", "integer"}, {"minimum", 0}}}, {"example", 0}},
	"limit":               {{"description", "The maximum number of entries."}, {"schema", object{{"type", "integer"}, {"minimum", 1}}}, {"example", 100}},
	"wait":                {{"description", "How long to wait for a new event, up to a minute."}, {"schema", object{{"type", "string"}}}, {"example", "30s"}},
	"since":               {{"description", "The time of the oldest entry."}, {"schema", object{{"type", "string"}, {"format", "date-time"}}}, {"example", "2026-01-31T03:00:00Z"}},
	"node":                {{"description", "The node that the request is about; defaults to all nodes, and below /activity to the primary."}, {"schema", object{{"type", "string"}}}, {"example", "a"}},
	"to":                  {{"description", "The node to promote. If it is omitted, ram chooses the best one."}, {"schema", object{{"type", "string"}}}, {"example", "b"}},
	"site":                {{"description", "The site that is to become active. It must be empty if at is given."}, {"schema", object{{"type", "string"}}}, {"example", ""}},
	"accept_data_loss":    {{"description", "Whether acknowledged writes may be lost."}, {"schema", object{{"type", "boolean"}}}, {"example", false}},
	"old_primary_stopped": {{"description", "Confirms that PostgreSQL is not running on the old primary."}, {"schema", object{{"type", "boolean"}}}, {"example", false}},
	"force":               {{"description", "Whether the node given in to may be unfit."}, {"schema", object{{"type", "boolean"}}}, {"example", false}},
	"at":                  {{"description", "The start time of the switchover; defaults to now."}, {"schema", object{{"type", "string"}, {"format", "date-time"}}}, {"example", "2036-01-31T03:00:00Z"}},
	"node_id":             {{"description", "The number or the name of the node."}, {"required", true}, {"schema", object{{"type", "string"}}}, {"example", "4"}},
	"repository":          {{"description", "The name of a repository in the spec. It may be omitted if there is only one."}, {"schema", object{{"type", "string"}}}, {"example", "main"}},
}

// openAPIDocument describes the stable endpoints on ramd's API port, or else the requests of the internal ones.
func openAPIDocument(t *testing.T, internal bool) object {
	w := &schemaWriter{t: t, internal: internal, comments: map[string]map[string]string{}, known: map[string]reflect.Type{}}
	var paths, tags, responses object
	for _, topic := range topics {
		tags = append(tags, object{{"name", topic.name}, {"description", topic.about}}.member(""))
	}
	operations := map[string]object{} // by path
	add := func(method, path string, operation object) {
		if operations[path] == nil {
			paths = append(paths, member{path, nil})
		}
		operations[path] = append(operations[path], member{strings.ToLower(method), operation})
	}
	for _, r := range api.Routes {
		if r.Internal != internal {
			continue
		}
		add(r.Method, api.Prefix+r.Path, w.operation(r, r.Method, api.Prefix+r.Path))
		for _, a := range aliases {
			if a.routeMethod == r.Method && a.routePath == api.Prefix+r.Path {
				add(a.method, a.path, w.operation(r, a.method, a.path))
			}
		}
	}
	if !internal {
		w.addPlainPaths(add)
	}
	for i := range paths {
		paths[i].value = operations[paths[i].name]
	}
	for _, s := range statuses {
		if s.code == http.StatusMethodNotAllowed {
			continue // the document lists only supported methods
		}
		responses = append(responses, member{responseName(s.code), content(s.meaning, object{{"$ref", "#/components/schemas/Error"}})})
	}
	w.components = append(w.components, w.envelopes()...)
	slices.SortFunc(w.components, func(a, b member) int { return strings.Compare(a.name, b.name) })
	return object{
		{"openapi", "3.1.0"},
		{"info", object{
			{"title", "ram"},
			{"version", strings.TrimPrefix(api.Prefix, "/api/")},
			{"summary", "Manages PostgreSQL clusters"},
			{"description", "Every node serves this API. Responses are wrapped in an envelope that reports success or an error. Unknown fields and parameters in a request are errors; responses may gain fields. Paths and fields that this document does not list are internal, and may change in any release."},
			{"license", object{{"name", "Apache 2.0"}, {"identifier", "Apache-2.0"}}},
		}},
		{"servers", []object{{{"url", "/"}, {"description", "The ramd that this document comes from."}}}},
		{"security", []object{{{"token", []string{}}}}},
		{"tags", values(tags)},
		{"paths", paths},
		{"components", object{
			{"securitySchemes", object{{"token", object{{"type", "http"}, {"scheme", "bearer"}, {"description", "The admin.token in ramd's data directory, or a token from `ramctrl secrets token create`."}}}}},
			{"responses", responses},
			{"schemas", w.components},
		}},
	}
}

// addPlainPaths adds the endpoints that are not in api.Routes. They need no token, and have no envelope.
func (w *schemaWriter) addPlainPaths(add func(method, path string, operation object)) {
	add("GET", openAPIPath, withoutToken("getOpenapi", "node", "Return this document.", "application/json", object{{"type", "object"}}))
	add("GET", metricsPath, withoutToken("getMetrics", "health checks", "Return the metrics of this node in Prometheus format.", "text/plain", object{{"type", "string"}}))
	for _, check := range healthChecks {
		for pattern := range strings.FieldsSeq(check.paths) {
			path := strings.TrimSuffix(pattern, "{$}")
			add("GET", path, w.healthCheck(path, check))
		}
	}
	for _, p := range patroniPaths {
		add("GET", p.path, withoutToken(operationID("read", p.path), "patroni", p.summary, "application/json", w.of(reflect.TypeOf(p.response)), http.StatusServiceUnavailable))
	}
}

// envelopes returns the schemas of the success and error envelopes.
func (w *schemaWriter) envelopes() object {
	properties, required := w.fields(reflect.TypeFor[api.Envelope]())
	withData := object{{"type", "object"}, {"required", required}, {"properties", properties}}
	required = slices.DeleteFunc(slices.Clone(required), func(name string) bool { return name == "data" })
	return object{
		{"Success", object{{"description", "The envelope fields that accompany the data of a response."}, {"type", "object"}, {"required", required}, {"properties", properties.without("data")}}},
		{"Error", append(object{{"description", "The response to a failed request."}}, withData...)},
	}
}

// withoutToken describes an unauthenticated request whose response has no envelope.
func withoutToken(id, topic, summary, mediaType string, schema object, errors ...int) object {
	resp := object{{"description", "The request succeeded."}, {"content", object{{mediaType, object{{"schema", schema}}}}}}
	return object{
		{"operationId", id},
		{"tags", []string{topic}},
		{"summary", summary},
		{"security", []object{}},
		{"responses", append(object{{"200", resp}}, errorResponses(append([]int{http.StatusForbidden, http.StatusTooManyRequests}, errors...))...)},
	}
}

func (o object) member(name string) member { return member{name, o} }

func values(o object) (list []any) {
	for _, m := range o {
		list = append(list, m.value)
	}
	return list
}

func responseName(status int) string { return strings.ReplaceAll(http.StatusText(status), " ", "") }

func content(description string, schema object) object {
	return object{{"description", description}, {"content", object{{"application/json", object{{"schema", schema}}}}}}
}

// operationID returns a name for generated clients, such as getHistoryNumber for GET /history/{number}.
func operationID(method, path string) string {
	id := strings.ToLower(method)
	for _, word := range strings.FieldsFunc(path, func(r rune) bool { return strings.ContainsRune("/{}-_.", r) }) {
		id += strings.ToUpper(word[:1]) + word[1:]
	}
	if path == "/standby_leader" {
		id += "2" // to distinguish it from /standby-leader
	}
	return id
}

func topicOf(t *testing.T, path string) string {
	first, _, _ := strings.Cut(strings.TrimPrefix(path, "/"), "/")
	for _, topic := range topics {
		if slices.Contains(strings.Fields(topic.paths), first) {
			return topic.name
		}
	}
	t.Fatalf("%s belongs to none of the topics in openapi_test.go", path)
	return ""
}

var inPath = regexp.MustCompile(`\{(\w+)\}`)

// operation describes a route at one of its paths.
func (w *schemaWriter) operation(r api.Route, method, path string) object {
	needs := fmt.Sprintf("Needs a token with the role %s.", r.Role)
	if r.Role == api.Public {
		needs = "Needs no token."
	}
	o := object{
		{"operationId", operationID(method, strings.Replace(path, api.Prefix, "", 1))},
		{"tags", []string{topicOf(w.t, r.Path)}},
		{"summary", r.Summary},
		{"description", needs + fmt.Sprintf(" Served by: %s.", r.ServedBy)},
	}
	if r.Role == api.Public {
		o = append(o, member{"security", []object{}})
	}
	hasBody := r.Request != nil && method == http.MethodPost
	var list []object
	for _, found := range inPath.FindAllStringSubmatch(r.Path, -1) {
		list = append(list, w.parameter(found[1], "path"))
	}
	for _, name := range r.Query {
		if !hasBody { // otherwise it is in the body
			list = append(list, w.parameter(name, "query"))
		}
	}
	if len(list) > 0 {
		o = append(o, member{"parameters", list})
	}
	if hasBody {
		o = append(o, member{"requestBody", object{{"content", object{{"application/json", object{{"schema", w.of(r.Request)}}}}}}})
	}
	data := object{}
	if !r.Internal {
		data = w.of(r.Response)
	}
	resp := object{{"allOf", []object{
		{{"$ref", "#/components/schemas/Success"}},
		{{"type", "object"}, {"required", []string{"data"}}, {"properties", object{{"data", data}}}},
	}}}
	responses := object{{"200", content("The request succeeded.", resp)}}
	return append(o, member{"responses", append(responses, errorResponses(errorStatuses(r, hasBody, len(list) > 0))...)})
}

func errorResponses(statuses []int) (responses object) {
	for _, status := range statuses {
		responses = append(responses, member{strconv.Itoa(status), object{{"$ref", "#/components/responses/" + responseName(status)}}})
	}
	return responses
}

func (w *schemaWriter) parameter(name, in string) object {
	about, ok := parameters[name]
	if !ok {
		w.t.Fatalf("parameter %s is missing in openapi_test.go", name)
	}
	head := object{{"name", name}, {"in", in}}
	if in == "path" {
		head = append(head, member{"required", true})
	}
	return append(head, about...)
}

// errorStatuses returns the statuses other than 200 that a request can have.
func errorStatuses(r api.Route, hasBody, hasParameters bool) []int {
	conflicts := r.Method != http.MethodGet || strings.HasPrefix(r.Path, "/source") // a cluster may have no Git source
	if strings.HasPrefix(r.Path, "/activity/") && hasParameters {
		conflicts = true // a member may have an older ramd
	}
	can := map[int]bool{
		http.StatusBadRequest: true, http.StatusUnauthorized: r.Role != api.Public, http.StatusForbidden: true,
		http.StatusNotFound: hasBody || hasParameters, http.StatusConflict: conflicts, http.StatusPreconditionFailed: r.Path == "/apply",
		http.StatusRequestEntityTooLarge: hasBody, http.StatusUnsupportedMediaType: hasBody,
		http.StatusMisdirectedRequest: r.ServedBy == api.Leader, http.StatusTooManyRequests: true, http.StatusServiceUnavailable: r.Role != api.Public,
	}
	maps.DeleteFunc(can, func(_ int, is bool) bool { return !is })
	return slices.Sorted(maps.Keys(can))
}

func (w *schemaWriter) healthCheck(path string, check healthCheck) object {
	schema := w.of(reflect.TypeFor[patroni.Node]())
	o := object{{"operationId", operationID("check", path)}, {"tags", []string{"health checks"}}, {"summary", check.when}, {"security", []object{}}}
	if check.conditions {
		o = append(o, member{"parameters", []object{
			{{"name", "lag"}, {"in", "query"}, {"description", "The largest lag that a standby may have."}, {"schema", object{{"type", "string"}}}, {"example", "16MB"}},
			{
				{"name", "tags"},
				{"in", "query"},
				{"description", "Tags that the node must have in the spec, as in tag_rack=r1."},
				{"style", "form"},
				{"explode", true},
				{"schema", object{{"type", "object"}, {"additionalProperties", object{{"type", "string"}}}}},
				{"example", object{{"tag_rack", "r1"}}},
			},
		}})
	}
	responses := object{{"200", content("The check passed.", schema)}, {"503", content("The check failed.", schema)}}
	statuses := []int{http.StatusForbidden, http.StatusTooManyRequests}
	if check.conditions {
		statuses = append(statuses, http.StatusBadRequest)
	}
	return append(o, member{"responses", append(responses, errorResponses(statuses)...)})
}

// layOut encodes v as JSON, wrapped into lines of readable length.
func layOut(v any, indent string) string {
	const width = 160
	short, err := encode(v)
	if err != nil {
		panic(err)
	}
	if len(indent)+len(short) <= width {
		return short
	}
	inner := indent + "  "
	var lines []string
	if o, ok := v.(object); ok {
		for _, m := range o {
			lines = append(lines, inner+encodeName(m.name)+layOut(m.value, inner))
		}
		return "{\n" + strings.Join(lines, ",\n") + "\n" + indent + "}"
	}
	list := reflect.ValueOf(v)
	if list.Kind() != reflect.Slice {
		return short
	}
	for i := range list.Len() {
		lines = append(lines, inner+layOut(list.Index(i).Interface(), inner))
	}
	return "[\n" + strings.Join(lines, ",\n") + "\n" + indent + "]"
}

func encodeName(name string) string { return strconv.Quote(name) + ": " }

// encode returns v as JSON on one line, without escaping < and >.
func encode(v any) (string, error) {
	var b strings.Builder
	encoder := json.NewEncoder(&b)
	encoder.SetEscapeHTML(false)
	err := encoder.Encode(v)
	return strings.TrimSuffix(b.String(), "\n"), err
}
