package state

import (
	"bytes"
	_ "embed"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"

	"github.com/ramhq/ram/spec"
)

// ErrOlderMembers says that a command needs something that the oldest ramd of the cluster does not know.
var ErrOlderMembers = errors.New("a node runs an older version of ramd")

// format1 is a command of format 1 in which every field is set. It never changes.
//
//go:embed formats/1.json
var format1 []byte

// knownInFormat1 returns format1, decoded.
var knownInFormat1 = sync.OnceValue(func() map[string]any {
	tree, err := decodeTree(format1)
	if err != nil {
		panic("state: formats/1.json: " + err.Error())
	}
	return tree.(map[string]any)
})

// CommonFormat returns the newest format of the record that all members know, by what they have reported
// to this leader. It is 1 until all have reported.
func CommonFormat(rec *Record, obs Observed) int {
	format := RecordFormat
	for name := range rec.Members {
		format = min(format, max(1, obs.Nodes[name].Report.RecordFormat))
	}
	return format
}

func (r *Record) raiseFormat(cmd RaiseFormat) error {
	if cmd.Format <= r.Format || cmd.Format > RecordFormat {
		return fmt.Errorf("%w: its record has format %d, and cannot get format %d", ErrStale, r.Format, cmd.Format)
	}
	r.Format = cmd.Format
	return nil
}

// CheckUnderstood returns an error that wraps ErrOlderMembers if a spec has something that the oldest ramd does not
// know. As the leader, that ramd would accept the spec without it.
func (r *Record) CheckUnderstood(c *spec.Cluster) error {
	if r.Format != 1 {
		return nil
	}
	_, err := encodeCommand(r, Command{AcceptSpec: &AcceptSpec{Spec: c}})
	return err
}

// Understood returns an assignment as all members can keep it, without what the oldest ramd does not
// know. The planner would otherwise find a difference in every record, and assign it again and again.
func (r *Record) Understood(a Assignment) Assignment {
	if r.Format != 1 {
		return a
	}
	return understood(a, at(knownInFormat1(), "advance", "effect", "assign", 0, "assignment"))
}

func understood(a Assignment, known any) Assignment {
	text, err := json.Marshal(a)
	if err != nil {
		panic("state: an assignment always encodes: " + err.Error())
	}
	tree, err := decodeTree(text)
	if err != nil || len(withhold(tree, known, nil, "")) == 0 {
		return a
	}
	var next Assignment
	if text, err = json.Marshal(tree); err == nil {
		err = json.Unmarshal(text, &next)
	}
	if err != nil {
		panic("state: an assignment with fewer fields always decodes: " + err.Error())
	}
	return next
}

// at returns what decoded JSON has at a path of names and indexes.
func at(tree any, path ...any) any {
	for _, step := range path {
		switch step := step.(type) {
		case string:
			tree = tree.(map[string]any)[step]
		case int:
			tree = tree.([]any)[step]
		}
	}
	return tree
}

// encodeCommand returns a command for members that know format 1 only. What they do not know is left out
// of what ramd itself decides: the zero value of a new field means what ramd did before it had the field.
// An operator's command is refused instead.
func encodeCommand(rec *Record, cmd Command) ([]byte, error) {
	cmd.Format = 1
	if cmd.Bootstrap != nil {
		bootstrap := *cmd.Bootstrap
		bootstrap.Format = 0 // which stands for 1
		cmd.Bootstrap = &bootstrap
	}
	text, err := json.Marshal(cmd)
	if err != nil {
		return nil, err
	}
	tree, err := decodeTree(text)
	if err != nil {
		return nil, err
	}
	known := knownInFormat1()
	_, byMember := rec.Members[cmd.By]
	if err := reduce(tree, known, at(known, "accept", "spec"), byMember); err != nil {
		return nil, err
	}
	return json.Marshal(tree)
}

// reduce removes from a decoded command what known does not have. It returns ErrOlderMembers if the whole
// command is unknown, or if an operator would miss something.
func reduce(command, known, spec any, byMember bool) error {
	for _, path := range withhold(command, known, spec, "") {
		kind, _, part := strings.Cut(path, ".")
		byLeader := byMember || strings.Contains(path, ".steps.") || strings.Contains(path, ".assign.")
		if !part || !byLeader {
			return fmt.Errorf("%w, which does not know %s: upgrade ramd on all nodes first; ramctrl nodes shows the versions", ErrOlderMembers, strings.TrimPrefix(path, kind+"."))
		}
	}
	return nil
}

func decodeTree(text []byte) (tree any, err error) {
	decoder := json.NewDecoder(bytes.NewReader(text))
	decoder.UseNumber()
	err = decoder.Decode(&tree)
	return tree, err
}

// withhold removes from v, decoded JSON, every field that known does not have, and returns the paths of
// those that were not zero. In known, a map has the single key "x", and a list one element; specs below
// the first one are null, and look like spec.
func withhold(v, known, spec any, path string) (unknown []string) {
	switch v := v.(type) {
	case []any:
		elements, _ := known.([]any)
		for _, element := range v {
			if len(elements) > 0 {
				unknown = append(unknown, withhold(element, elements[0], spec, path)...)
			}
		}
	case map[string]any:
		if known == nil {
			known = spec
		}
		fields, _ := known.(map[string]any)
		entry, isMap := fields["x"]
		for name, value := range v {
			field, ok := fields[name]
			if isMap {
				field, ok = entry, true
			}
			at := strings.TrimPrefix(path+"."+name, ".")
			if ok {
				unknown = append(unknown, withhold(value, field, spec, at)...)
				continue
			}
			delete(v, name)
			if !isZeroJSON(value) {
				unknown = append(unknown, at)
			}
		}
	}
	slices.Sort(unknown)
	return slices.Compact(unknown)
}

func isZeroJSON(v any) bool {
	switch v := v.(type) {
	case map[string]any:
		for _, value := range v {
			if !isZeroJSON(value) {
				return false
			}
		}
		return true
	case []any:
		return len(v) == 0
	case json.Number:
		return v == "0"
	}
	return v == nil || v == false || v == ""
}
