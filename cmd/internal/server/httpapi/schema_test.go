package httpapi

import (
	"encoding"
	"encoding/json"
	"path"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/ramhq/ram/cmd/internal/api"
)

// schemaWriter converts Go types to OpenAPI's JSON Schema. Named structs become components, which other schemas refer
// to.
//
// github.com/invopop/jsonschema would need more corrections than it saves code. It takes nullability from struct tags
// instead of the Go type, refers to $defs instead of components, and selects fields only by their tags, whereas the
// document omits those that are not stable.
type schemaWriter struct {
	t *testing.T
	// internal selects the internal routes instead of the stable ones. Types that are not stable are then opaque.
	internal   bool
	comments   map[string]map[string]string // by import path
	components object
	known      map[string]reflect.Type
}

// of returns the schema of a type. Nullability is added for each field; see orNull.
func (w *schemaWriter) of(t reflect.Type) object {
	switch {
	case t == reflect.TypeFor[time.Time]():
		return object{{"type", "string"}, {"format", "date-time"}}
	case t == reflect.TypeFor[time.Duration]():
		return object{{"type", "integer"}, {"format", "int64"}, {"description", "In nanoseconds."}}
	case slices.Contains(opaqueTypes, t):
		return opaque
	case t == reflect.TypeFor[api.NodeRef]():
		return object{{"oneOf", []object{{{"type", "integer"}, {"minimum", 1}}, {{"type", "string"}}}}}
	case t == reflect.TypeFor[json.RawMessage]() || t.Kind() == reflect.Interface:
		return object{}
	case t.Kind() == reflect.Pointer:
		return w.of(t.Elem())
	case t.Implements(reflect.TypeFor[encoding.TextMarshaler]()) || t.Kind() == reflect.String:
		return object{{"type", "string"}}
	}
	switch t.Kind() {
	case reflect.Array:
		return object{{"type", "array"}, {"items", w.of(t.Elem())}, {"minItems", t.Len()}, {"maxItems", t.Len()}}
	case reflect.Slice:
		items := w.of(t.Elem())
		if t.Elem() == reflect.TypeFor[*float64]() {
			items = orNull(t.Elem(), items) // a gap in a series
		}
		return object{{"type", "array"}, {"items", items}}
	case reflect.Map:
		return object{{"type", "object"}, {"additionalProperties", w.of(t.Elem())}}
	case reflect.Bool:
		return object{{"type", "boolean"}}
	case reflect.Float32, reflect.Float64:
		return object{{"type", "number"}}
	case reflect.Struct:
		if t.Name() == "" {
			return w.structure(t)
		}
		if w.internal && !isStableType(t) {
			return opaque
		}
		return object{{"$ref", "#/components/schemas/" + w.component(t)}}
	case reflect.Int, reflect.Int8, reflect.Int16, reflect.Int32, reflect.Int64:
		return object{{"type", "integer"}, {"format", "int64"}}
	case reflect.Uint, reflect.Uint8, reflect.Uint16, reflect.Uint32, reflect.Uint64:
		return object{{"type", "integer"}, {"format", "int64"}, {"minimum", 0}}
	}
	w.t.Fatalf("the document cannot describe %v", t)
	return nil
}

// componentName returns the name of a type in the document. The names of types outside package api are prefixed with
// their package name.
func componentName(t reflect.Type) string {
	name := t.Name()
	pkg := path.Base(strings.TrimSuffix(t.PkgPath(), "/dryrun")) // its types describe a failover
	if t.PkgPath() != ownPackage && !strings.EqualFold(pkg, name) {
		name = strings.ToUpper(pkg[:1]) + pkg[1:] + name
	}
	return name
}

// component returns the name of a type's component, and adds the component if it is new.
func (w *schemaWriter) component(t reflect.Type) string {
	name := componentName(t)
	if other, ok := w.known[name]; !ok {
		w.known[name] = t // before its fields, which may have the same type
		w.components = append(w.components, member{name, w.structure(t)})
	} else if other != t {
		w.t.Fatalf("%v and %v have the same name in the document", t, other)
	}
	return name
}

func (w *schemaWriter) structure(t reflect.Type) object {
	var schema object
	if text := w.comment(t, t.Name()); text != "" {
		schema = append(schema, member{"description", text})
	}
	properties, required := w.fields(t)
	schema = append(schema, member{"type", "object"})
	if len(required) > 0 {
		schema = append(schema, member{"required", required})
	}
	return append(schema, member{"properties", properties})
}

// fields returns the stable properties of a struct, including those of embedded structs. The properties of a struct
// that is embedded as a pointer are optional.
func (w *schemaWriter) fields(t reflect.Type) (properties object, required []string) {
	for _, f := range stableFieldsOf(w.t, t) {
		name, options, _ := strings.Cut(f.Tag.Get("json"), ",")
		if f.Anonymous && name == "" {
			embedded, canBeMissing := f.Type, f.Type.Kind() == reflect.Pointer
			if canBeMissing {
				embedded = embedded.Elem()
			}
			inner, alsoRequired := w.fields(embedded)
			properties = append(properties, inner...)
			if !canBeMissing {
				required = append(required, alsoRequired...)
			}
			continue
		}
		if name == "" {
			w.t.Fatalf("%v.%s has no name in JSON", t, f.Name)
		}
		schema := w.of(f.Type)
		if !strings.HasPrefix(options, "omit") {
			required = append(required, name)
			schema = orNull(f.Type, schema)
		}
		if text := w.comment(t, t.Name()+"."+f.Name); text != "" {
			schema = append(schema.without("description"), member{"description", strings.TrimSpace(text + " " + schema.text("description"))})
		}
		properties = append(properties, member{name, schema})
	}
	return properties, required
}

// orNull adds null to the schema of a field whose zero value is encoded as null.
func orNull(t reflect.Type, schema object) object {
	switch {
	case t.Kind() != reflect.Pointer && t.Kind() != reflect.Slice && t.Kind() != reflect.Map:
		return schema
	case schema.text("type") != "":
		return append(object{{"type", []string{schema.text("type"), "null"}}}, schema.without("type")...)
	case schema.text("$ref") != "":
		return object{{"oneOf", []object{schema, {{"type", "null"}}}}}
	}
	return schema
}

// ownPackage is the import path of package api, and module is the module path.
var (
	ownPackage = reflect.TypeFor[api.Envelope]().PkgPath()
	module     = strings.TrimSuffix(ownPackage, "/cmd/internal/api")
)

func (w *schemaWriter) comment(t reflect.Type, of string) string {
	inModule, ok := strings.CutPrefix(t.PkgPath(), module)
	if !ok {
		return ""
	}
	if w.comments[t.PkgPath()] == nil {
		w.comments[t.PkgPath()] = readComments(w.t, filepath.Join("../../../..", inModule))
	}
	return w.comments[t.PkgPath()][of]
}

// object is a JSON object whose members keep their order.
type object []member

type member struct {
	name  string
	value any
}

func (o object) text(name string) string {
	for _, m := range o {
		if text, ok := m.value.(string); ok && m.name == name {
			return text
		}
	}
	return ""
}

func (o object) without(name string) (rest object) {
	for _, m := range o {
		if m.name != name {
			rest = append(rest, m)
		}
	}
	return rest
}

// MarshalJSON implements json.Marshaler.
func (o object) MarshalJSON() ([]byte, error) {
	parts := make([]string, len(o))
	for i, m := range o {
		value, err := encode(m.value)
		if err != nil {
			return nil, err
		}
		parts[i] = encodeName(m.name) + value
	}
	return []byte("{" + strings.Join(parts, ", ") + "}"), nil
}
