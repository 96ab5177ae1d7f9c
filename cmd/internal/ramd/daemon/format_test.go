package daemon

import (
	"encoding"
	"flag"
	"fmt"
	"maps"
	"os"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/ramhq/ram/cmd/internal/cluster/peer"
	"github.com/ramhq/ram/cmd/internal/feature/extraction"
	"github.com/ramhq/ram/cmd/internal/feature/prewarm"
	"github.com/ramhq/ram/cmd/internal/routing/pooler"
	"github.com/ramhq/ram/cmd/internal/server/operator"
	"github.com/ramhq/ram/reconcile/agent"
	"github.com/ramhq/ram/reconcile/failover/liveness"
	"github.com/ramhq/ram/reconcile/monitor/activity"
	"github.com/ramhq/ram/reconcile/operation/majorupgrade"
	"github.com/ramhq/ram/reconcile/operation/minorupgrade"
	"github.com/ramhq/ram/reconcile/operation/restore"
	"github.com/ramhq/ram/reconcile/operation/switchover"
	"github.com/ramhq/ram/reconcile/routing/endpoint"
	"github.com/ramhq/ram/reconcile/state"
)

var update = flag.Bool("update", false, "write the list of fields of a format that has none")

// formatTypes has the cluster state, the parameters of its operations, and the messages between members. A function
// stands for the request and the response of a call.
type formatTypes struct {
	Record state.Record `json:"cluster-state"`
	Params struct {
		MajorUpgrade majorupgrade.Params `json:"major-upgrade"`
		MinorUpgrade minorupgrade.Params `json:"minor-upgrade"`
		Switchover   switchover.Params   `json:"switchover"`
		Restore      restore.Params      `json:"restore"`
	} `json:"params"`

	Identity   peer.Identity                                         `json:"identity"`
	Report     peer.Func[state.Report, agent.Instructions]           `json:"report"`
	Bootstrap  peer.Func[peer.BootstrapRequest, struct{}]            `json:"bootstrap"`
	Join       peer.Func[peer.JoinRequest, peer.JoinResponse]        `json:"join"`
	SpecFile   peer.Func[peer.SpecFileChange, string]                `json:"spec-file"`
	Lease      peer.Func[liveness.LeaseRequest, liveness.LeaseReply] `json:"lease"`
	Probe      peer.Func[peer.ProbeRequest, bool]                    `json:"probe"`
	Revoke     peer.Func[peer.RevokeLeasesRequest, struct{}]         `json:"refuse-leases"`
	Survey     peer.Func[surveyRequest, surveyResponse]              `json:"survey"`
	Hold       peer.Func[bool, pooler.HoldResponse]                  `json:"hold"`
	Checkpoint peer.Func[struct{}, checkpointResponse]               `json:"checkpoint"`
	StagedWAL  peer.Func[state.StagedBranch, struct{}]               `json:"staged-wal"`
	Clone      peer.Func[cloneRequest, struct{}]                     `json:"clone"`
	HotBlocks  peer.Func[prewarm.Request, prewarm.Response]          `json:"hot-blocks"`
	Requests   requestCalls                                          `json:"requests"`
	FindMarker peer.Func[markerRequest, bool]                        `json:"find-marker"`

	FirstUnarchived peer.Func[struct{}, string]                      `json:"first-unarchived" since:"9"`
	RecentSpans     peer.Func[time.Time, []activity.Span]            `json:"recent-spans" since:"9"`
	ComparePoolers  peer.Func[endpoint.Comparison, endpoint.Finding] `json:"compare-poolers" since:"9"`
}

// requestCalls are the calls that the requests of operators make.
type requestCalls struct {
	operator.Calls
	extractionCalls
}

type extractionCalls = extraction.Calls

// removedFields are the prefixes of released fields that this version lacks. No field of the cluster state may be among
// them, because the Raft log is replayed.
var removedFields = []string{
	// These are used only during a migration, with which ramd does not run.
	"hold-database(", "params.cutover.", "report(request).migrations[]", "requests.CheckHost(response).migrations[]",
	// An older ramd ignores the failure of this call, which only supplies the graphs of its page.
	"samples(",
}

func isRemoved(line string) bool {
	return slices.ContainsFunc(removedFields, func(prefix string) bool { return strings.HasPrefix(line, prefix) })
}

// The list of a released format never changes. To add a field, see "Changing a format" in reconcile/CHECKLISTS.md.
func TestFormatsOnlyGrow(t *testing.T) {
	for format := state.OldestFormat; format <= state.RecordFormat; format++ {
		l := fieldList{t: t, format: format, seen: map[reflect.Type]string{}}
		l.add("", reflect.TypeFor[formatTypes]())
		path := fmt.Sprintf("testdata/format-%d.txt", format)
		frozen, err := os.ReadFile(path)
		if os.IsNotExist(err) && *update {
			frozen = []byte(l.text.String())
			err = os.WriteFile(path, frozen, 0o644)
		}
		if err != nil {
			t.Fatal(err)
		}
		want := slices.DeleteFunc(strings.Split(string(frozen), "\n"), isRemoved)
		if diff := cmp.Diff(want, strings.Split(l.text.String(), "\n")); diff != "" {
			t.Errorf("%s: a ramd with this format rejects other fields. Give a new field the tag since with an unreleased "+
				"format, and keep the old ones (-frozen +now):\n%s", path, diff)
		}
	}
}

// fieldList lists the JSON names and types of the fields that a format has. It does not depend on Go's names.
type fieldList struct {
	t      *testing.T
	format int
	seen   map[reflect.Type]string // the path at which each struct is listed
	text   strings.Builder
}

func (l *fieldList) add(path string, t reflect.Type) {
	switch kind := t.Kind(); {
	case t.Implements(reflect.TypeFor[encoding.TextMarshaler]()):
		fmt.Fprintln(&l.text, path, "text")
	case kind == reflect.Pointer:
		l.add(path, t.Elem())
	case kind == reflect.Slice, kind == reflect.Array:
		l.add(path+"[]", t.Elem())
	case kind == reflect.Map:
		l.add(path+"{}", t.Elem())
	case kind == reflect.Func:
		l.add(path+"(request)", t.In(t.NumIn()-1))
		l.add(path+"(response)", t.Out(0))
	case kind == reflect.Struct && l.seen[t] != "":
		fmt.Fprintln(&l.text, path, "like", l.seen[t])
	case kind == reflect.Struct && t.NumField() > 0:
		l.seen[t] = path
		fields := l.fieldsOf(t)
		for _, name := range slices.Sorted(maps.Keys(fields)) {
			l.add(strings.TrimPrefix(path+"."+name, "."), fields[name])
		}
	default:
		fmt.Fprintln(&l.text, path, kind)
	}
}

// fieldsOf returns the types of a struct's fields by their JSON names.
func (l *fieldList) fieldsOf(t reflect.Type) map[string]reflect.Type {
	fields := map[string]reflect.Type{}
	for f := range t.Fields() {
		name, options, _ := strings.Cut(f.Tag.Get("json"), ",")
		switch since := state.FieldSince(f); {
		case since > state.RecordFormat, since > 0 && !strings.Contains(options, "omit") && f.Type.Kind() != reflect.Func:
			l.t.Errorf("%s.%s needs the option omitempty or omitzero, and a format up to state.RecordFormat", t, f.Name)
		case name == "-", since > l.format:
		case name == "" && f.Anonymous && f.Type.Kind() == reflect.Struct:
			maps.Copy(fields, l.fieldsOf(f.Type))
		case name == "" && f.IsExported():
			fields[f.Name] = f.Type
		case f.IsExported():
			fields[name] = f.Type
		}
	}
	return fields
}
