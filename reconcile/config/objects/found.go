package objects

import (
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strings"
)

// describeFound returns state.Drift.Have for an object: the observed value of each attribute that differs from its
// block. Both arguments are the JSON of a block, as in state.Drift.Found. The result is empty if no attribute differs, and
// for grants, whose statements name the privileges.
func describeFound(declared, found []byte) string {
	var want, have map[string]any
	if json.Unmarshal(declared, &want) != nil || json.Unmarshal(found, &have) != nil {
		return ""
	}
	if have == nil {
		return "dropped"
	}
	wanted, observed := attributesOf(want), attributesOf(have)
	var values []string
	for _, name := range slices.Sorted(maps.Keys(observed)) {
		if observed[name] != wanted[name] {
			values = append(values, fmt.Sprintf("%s = %.200s", name, observed[name]))
		}
	}
	for _, name := range slices.Sorted(maps.Keys(wanted)) {
		if _, isSet := observed[name]; !isSet {
			values = append(values, name+" not set")
		}
	}
	return strings.Join(values, "; ")
}

// attributesOf returns the attributes and the parameters of a block as text, by name.
func attributesOf(block map[string]any) map[string]string {
	attributes := map[string]string{}
	for name, value := range block {
		switch value := value.(type) {
		case map[string]any:
			maps.Copy(attributes, attributesOf(value))
		case string:
			attributes[strings.ToLower(name)] = value
		default:
			text, _ := json.Marshal(value) // it was decoded from JSON
			attributes[name] = string(text)
		}
	}
	return attributes
}
