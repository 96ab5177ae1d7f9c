package state

import (
	"errors"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"strconv"
	"strings"
)

// A format defines the cluster state, the messages between members, and the files that a ramd writes. Users know its
// number as the cluster version. Record.Format is the committed format, which every member writes. It rises when all of
// them support a newer one (SupportedFormat), and never falls.
//
// A format only adds to its predecessor. A field that it adds has a tag such as since:"8", is omitted while it is zero,
// and stays zero until the cluster has that format. This follows etcd's cluster version; see
// https://etcd.io/docs/latest/upgrades/upgrading-etcd/.
const (
	// firstFormat is the format of ram 0.1. A cluster that began with that release can have such entries in its Raft log
	// and such a snapshot, whatever its format is now, so they remain readable. Lower formats were never released.
	firstFormat = 6
	// OldestFormat is the format of ram 0.2, and the oldest with which this version of ramd runs a cluster. See
	// CheckRemovedFeatures.
	OldestFormat = 7
	// RecordFormat is the newest format that this version of ramd supports, and that of a new cluster.
	RecordFormat = 9
)

// ErrUnknownFormat is wrapped by errors for a cluster state or log entry that this version of ramd cannot read.
var ErrUnknownFormat = errors.New("unsupported cluster state format")

// CheckFormat returns an error that wraps ErrUnknownFormat unless this version of ramd reads log entries and snapshots
// of the format.
func CheckFormat(format int) error {
	switch {
	case format > RecordFormat:
		return fmt.Errorf("%w: format %d is newer than format %d of this version", ErrUnknownFormat, format, RecordFormat)
	case format < firstFormat:
		return fmt.Errorf("%w: format %d was written by an unreleased build; restore a backup into a new cluster",
			ErrUnknownFormat, format)
	}
	return nil
}

// LackingFormat returns the members that are not known to support a format, sorted by name. That includes witnesses, the
// nodes of passive sites, and every member that is unreachable, because its host may have returned to an older binary.
func LackingFormat(rec *Record, obs Observed, format int) []string {
	return slices.DeleteFunc(slices.Sorted(maps.Keys(rec.Members)), func(name string) bool {
		view := obs.Nodes[name]
		reports := view.Reachable && view.Report.Incarnation == rec.Members[name].Incarnation
		return reports && view.Report.RecordFormat >= format
	})
}

// SupportedFormat returns the format to which the cluster can rise, or zero if it must keep its format. A paused cluster
// keeps it, so that an operator can try a new ramd on every node and still return to the previous one.
func SupportedFormat(rec *Record, obs Observed) int {
	if !rec.Admits(ToChange) {
		return 0
	}
	for format := RecordFormat; format > rec.Format; format-- {
		if len(LackingFormat(rec, obs, format)) == 0 {
			return format
		}
	}
	return 0
}

// NewerField is a field that is set although a format lacks it.
type NewerField struct {
	// Path consists of the JSON names of the field and its parents, such as "postgres.version".
	Path string
	// Since is the format that has added the field.
	Since int
}

// FieldSince returns the format that has added a field, or zero if all formats have it.
func FieldSince(f reflect.StructField) int {
	since, _ := strconv.Atoi(f.Tag.Get("since"))
	return since
}

// InFormat returns v without the fields that a format lacks, and those of them that were set, sorted by path and without
// duplicates. It does not modify v; the result shares the unchanged parts.
func InFormat[T any](v T, format int) (T, []NewerField) {
	if format >= RecordFormat {
		return v, nil
	}
	d := downgrade{format: format}
	if changed := d.apply(reflect.ValueOf(&v).Elem(), ""); changed.IsValid() {
		v = changed.Interface().(T)
	}
	slices.SortFunc(d.removed, func(a, b NewerField) int { return strings.Compare(a.Path, b.Path) })
	return v, slices.Compact(d.removed)
}

// downgrade removes the fields that a format lacks.
type downgrade struct {
	format  int
	removed []NewerField
}

// apply returns a changed copy of v, or the zero Value if v has nothing to remove.
func (d *downgrade) apply(v reflect.Value, path string) (changed reflect.Value) {
	switch v.Kind() {
	case reflect.Interface:
		return d.apply(v.Elem(), path)
	case reflect.Pointer:
		if target := d.apply(v.Elem(), path); target.IsValid() {
			changed = reflect.New(target.Type())
			changed.Elem().Set(target)
		}
	case reflect.Struct:
		return d.applyToStruct(v, path)
	case reflect.Slice:
		for i := range v.Len() {
			if element := d.apply(v.Index(i), path); element.IsValid() {
				if !changed.IsValid() {
					changed = reflect.AppendSlice(reflect.Zero(v.Type()), v)
				}
				changed.Index(i).Set(element)
			}
		}
	case reflect.Map:
		for key, value := range v.Seq2() {
			if entry := d.apply(value, path); entry.IsValid() {
				if !changed.IsValid() {
					changed, _ = edit{}.applyToMap(v) // a copy
				}
				changed.SetMapIndex(key, entry)
			}
		}
	}
	return changed
}

// applyToStruct is apply for a struct: it returns a copy of v without the fields that d.format lacks, at any depth, or
// the zero Value if v has none. It adds each removed field to d.removed. path is the JSON path of v.
func (d *downgrade) applyToStruct(v reflect.Value, path string) (changed reflect.Value) {
	for i := range v.NumField() {
		f := v.Type().Field(i)
		name := jsonName(f)
		if name == "" || v.Field(i).IsZero() {
			continue // the field is not encoded, or has nothing to remove
		}
		switch {
		case f.Anonymous && f.Tag.Get("json") == "":
			name = path // JSON has no name for an embedded struct
		case path != "":
			name = path + "." + name
		}
		// A field that the format lacks becomes zero. Any other is replaced only if something within it has changed.
		value := reflect.Zero(f.Type)
		if since := FieldSince(f); since > d.format {
			d.removed = append(d.removed, NewerField{name, since})
		} else if value = d.apply(v.Field(i), name); !value.IsValid() {
			continue
		}
		if !changed.IsValid() {
			changed = reflect.New(v.Type()).Elem()
			changed.Set(v)
		}
		changed.Field(i).Set(value)
	}
	return changed
}

// dropNewerDiagnostics removes the fields that the cluster's format lacks from the parts of the state that only describe
// what has happened. checkFields would otherwise reject the command, which may be a failover, and the lost host would
// keep the format from rising.
func (r *Record) dropNewerDiagnostics() {
	r.Decisions, _ = InFormat(r.Decisions, r.Format)
	r.Events, _ = InFormat(r.Events, r.Format)
	r.Alerts, _ = InFormat(r.Alerts, r.Format)
	r.Run, _ = InFormat(r.Run, r.Format)
}

// checkFields returns an error if the cluster state has a field that would stop a member with an older ramd.
func (r *Record) checkFields() error {
	if _, newer := InFormat(r, r.Format); len(newer) > 0 {
		return fmt.Errorf("%s needs cluster version %d, but the cluster has version %d: upgrade ramd on every node",
			newer[0].Path, newer[0].Since, r.Format)
	}
	return nil
}
