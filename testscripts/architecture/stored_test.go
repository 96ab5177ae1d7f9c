package architecture

import (
	"flag"
	"fmt"
	"go/ast"
	"go/types"
	"maps"
	"os"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"golang.org/x/tools/go/packages"
	"golang.org/x/tools/go/types/typeutil"

	"github.com/ramhq/ram/reconcile/state"
)

var update = flag.Bool("update", false, "write the list of stored fields of a format that has none")

// storingPackages write JSON that another version of ram may read: the objects of repositories, local files, and the
// messages to processes that outlive ramd.
var storingPackages = []string{
	"./pg/backup/...", "./pg/guard", "./pg/instance/...", "./pg/walstore", "./raftstore",
	"./cmd/internal/base/...", "./cmd/internal/feature/...", "./cmd/internal/node/...", "./cmd/internal/ramd/...",
	"./cmd/internal/routing/...",
}

// encoders are the functions that encode an argument as JSON, with the index of that argument.
var encoders = map[string]int{
	"encoding/json.Marshal": 0, "(*encoding/json.Encoder).Encode": 0,
	"cmd/internal/base/statedir.WriteJSON":  1,
	"(*pg/instance/datadir.StateDir).Write": 1,
	"(*pg/backup.Repository).writeRecord":   3,
}

// removedFields are the prefixes of released fields that this version lacks.
var removedFields = []string{
	// These served migrations. ramd and the pooler's supervisor ignore and report each other's unknown fields.
	"cmd/internal/routing/pooler/pgbouncer.DatabaseHold ",
	"cmd/internal/routing/pooler/pgbouncer.Settings migrations ",
	"cmd/internal/routing/pooler/pgbouncer.Settings passwords ",
	"cmd/internal/routing/pooler/pgbouncer.Status roles ",
	"cmd/internal/routing/pooler/pgbouncer.request database ",
}

func isRemoved(line string) bool {
	return slices.ContainsFunc(removedFields, func(prefix string) bool { return strings.HasPrefix(line, prefix) })
}

// The list of a released format never changes. To add a field, see "Changing a format" in reconcile/CHECKLISTS.md.
// Most of these types are unexported, so the test finds them in the source, and needs no entry for a new file.
func TestStoredFormatsOnlyGrow(t *testing.T) {
	stored := storedTypes(t)
	for format := state.OldestFormat; format <= state.RecordFormat; format++ {
		l := storedFields{t: t, format: format, lines: map[string][]string{}}
		for _, typ := range stored {
			l.describe(typ)
		}
		path := fmt.Sprintf("testdata/stored-%d.txt", format)
		frozen, err := os.ReadFile(path)
		if os.IsNotExist(err) && *update {
			frozen = []byte(l.String())
			err = os.WriteFile(path, frozen, 0o644)
		}
		if err != nil {
			t.Fatal(err)
		}
		if format < state.RecordFormat { // a later format may add files
			maps.DeleteFunc(l.lines, func(name string, _ []string) bool { return !strings.Contains(string(frozen), name+" ") })
		}
		want := slices.DeleteFunc(strings.Split(string(frozen), "\n"), isRemoved)
		if diff := cmp.Diff(want, strings.Split(l.String(), "\n")); diff != "" {
			t.Errorf("%s: a ramd with this format rejects other fields. Write a new field only if the cluster has an "+
				"unreleased format, give it the tag since with that format, and keep the old ones (-frozen +now):\n%s", path, diff)
		}
	}
}

// storedTypes returns the types of the values that storingPackages pass to encoders.
func storedTypes(t *testing.T) (stored []types.Type) {
	const mode = packages.NeedName | packages.NeedTypes | packages.NeedSyntax | packages.NeedTypesInfo
	loaded, err := packages.Load(&packages.Config{Mode: mode, Dir: "../.."}, storingPackages...)
	if err != nil || packages.PrintErrors(loaded) > 0 {
		t.Fatalf("could not load the packages: %v", err)
	}
	for _, p := range loaded {
		for expr := range p.TypesInfo.Types {
			call, ok := expr.(*ast.CallExpr)
			if !ok {
				continue
			}
			if f := typeutil.StaticCallee(p.TypesInfo, call); f != nil {
				if i, ok := encoders[withoutModule(f.FullName())]; ok {
					stored = append(stored, p.TypesInfo.TypeOf(call.Args[i]))
				}
			}
		}
	}
	return stored
}

func withoutModule(name string) string { return strings.ReplaceAll(name, modulePath+"/", "") }

// storedFields lists the JSON names and types of the fields that a format has.
type storedFields struct {
	t      *testing.T
	format int
	lines  map[string][]string // by the name of the struct type
}

func (l *storedFields) String() string {
	return strings.Join(slices.Sorted(slices.Values(slices.Concat(slices.Collect(maps.Values(l.lines))...))), "")
}

// checkedElsewhere matches the types of the cluster state, which have their own list, and those of the API.
var checkedElsewhere = regexp.MustCompile(`^(reconcile|spec|cmd/internal/api)\b`)

// describe returns the description of a type, and lists the fields of the named structs in it.
func (l *storedFields) describe(t types.Type) string {
	switch t := types.Unalias(t).(type) {
	case *types.Named:
		name := withoutModule(t.String())
		fields, isStruct := t.Underlying().(*types.Struct)
		if !isStruct {
			return l.describe(t.Underlying())
		}
		_, listed := l.lines[name]
		if !listed && name != t.String() && !checkedElsewhere.MatchString(name) {
			l.lines[name] = nil // the type may refer to itself
			for _, field := range l.fieldsOf(fields) {
				l.lines[name] = append(l.lines[name], name+" "+field+"\n")
			}
		}
		return name
	case *types.Struct:
		return "{" + strings.Join(l.fieldsOf(t), "; ") + "}"
	case *types.Pointer:
		return l.describe(t.Elem())
	case *types.Slice:
		return "[]" + l.describe(t.Elem())
	case *types.Map:
		return "{}" + l.describe(t.Elem())
	default:
		return t.String()
	}
}

func (l *storedFields) fieldsOf(s *types.Struct) (fields []string) {
	for i := range s.NumFields() {
		f, tag := s.Field(i), reflect.StructTag(s.Tag(i))
		name, options, _ := strings.Cut(tag.Get("json"), ",")
		switch since := state.FieldSince(reflect.StructField{Tag: tag}); {
		case since > state.RecordFormat, since > 0 && !strings.Contains(options, "omit"):
			l.t.Errorf("%s needs the option omitempty or omitzero, and a format up to state.RecordFormat", f)
		case name == "-", since > l.format, !f.Exported() && !f.Embedded():
		case name == "":
			fields = append(fields, f.Name()+" "+l.describe(f.Type()))
		default:
			fields = append(fields, name+" "+l.describe(f.Type()))
		}
	}
	return fields
}
