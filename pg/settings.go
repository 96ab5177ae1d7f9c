package pg

import (
	_ "embed"
	"math"
	"slices"
	"strconv"
	"strings"
	"sync"

	"github.com/agext/levenshtein"
)

// SettingType is the type of a setting's value.
type SettingType string

// The types, as in pg_settings.vartype.
const (
	SettingBool    SettingType = "bool"
	SettingInteger SettingType = "integer"
	SettingReal    SettingType = "real"
	SettingString  SettingType = "string"
	SettingEnum    SettingType = "enum"
)

// Context determines who may change a setting and when a change takes effect.
//
// See https://www.postgresql.org/docs/current/view-pg-settings.html.
type Context string

// The contexts, as in pg_settings.context, each with the time at which a change takes effect.
const (
	ContextInternal         Context = "internal"          // cannot be set
	ContextPostmaster       Context = "postmaster"        // at server start
	ContextSighup           Context = "sighup"            // at reload
	ContextSuperuserBackend Context = "superuser-backend" // at reload, for later sessions
	ContextBackend          Context = "backend"           // at reload, for later sessions
	ContextSuperuser        Context = "superuser"         // at reload, or in a superuser's session
	ContextUser             Context = "user"              // at reload, or in any session
)

// NeedsRestart reports whether a change takes effect only when the server is restarted. Otherwise a reload is enough.
func (c Context) NeedsRestart() bool { return c == ContextPostmaster }

// Setting describes a configuration parameter in one major version of PostgreSQL. Callers must not change its slices.
type Setting struct {
	Name    string // spelled as in pg_settings, such as DateStyle
	Type    SettingType
	Unit    string // implicit unit of a number: B, kB, 8kB, MB, ms, s, min or empty
	Context Context
	Min     string // smallest number, as in pg_settings; empty for other types
	Max     string // largest number, as in pg_settings; empty for other types
	Enum    []string
	// Custom is set for parameters of extensions, whose names contain a dot. Every value is accepted for them, and
	// Context is a guess: only the server can determine whether a change needs a restart.
	Custom bool

	synonyms map[string]string // maps alternative spellings of enum values to the spelling that SHOW prints
}

// The range of major versions in the settings table. Other versions use the settings of the nearest known one, so that
// a newer server can be tried before it is added to the table.
const (
	OldestKnownMajor = 13
	NewestKnownMajor = 19
)

//go:embed settings.tsv
var settingsText string

// majorSettings holds the settings of one major version by lower-case name.
type majorSettings map[string]Setting

// settingsTable returns the settings by major version.
var settingsTable = sync.OnceValue(func() map[int]majorSettings {
	table := map[int]majorSettings{}
	for major := OldestKnownMajor; major <= NewestKnownMajor; major++ {
		table[major] = majorSettings{}
	}
	for line := range strings.Lines(settingsText) {
		if strings.HasPrefix(line, "#") {
			continue
		}
		setting, since, until := parseSetting(strings.TrimSuffix(line, "\n"))
		for major := since; major <= until; major++ {
			table[major][strings.ToLower(setting.Name)] = setting
		}
	}
	return table
})

// parseSetting parses one line of the table. A test verifies that the table is well formed. Its columns are the name,
// the range of major versions, the type, the unit, the context, the minimum, the maximum, the enum values and their
// synonyms. since and until are both inclusive.
func parseSetting(line string) (setting Setting, since, until int) {
	column := strings.Split(line, "\t")
	from, to, _ := strings.Cut(column[1], "-")
	setting = Setting{
		Name:    column[0],
		Type:    SettingType(column[2]),
		Unit:    column[3],
		Context: Context(column[4]),
		Min:     column[5],
		Max:     column[6],
	}
	if setting.Type == SettingEnum {
		setting.Enum = strings.Split(column[7], ",")
	}
	if column[8] != "" {
		setting.synonyms = map[string]string{}
		for pair := range strings.SplitSeq(column[8], ",") {
			spelling, meaning, _ := strings.Cut(pair, "=")
			setting.synonyms[spelling] = meaning
		}
	}
	return setting, majorOr(from, OldestKnownMajor), majorOr(to, NewestKnownMajor)
}

func majorOr(text string, open int) int {
	major, err := strconv.Atoi(text)
	if err != nil {
		return open
	}
	return major
}

func settingsOf(major int) majorSettings {
	return settingsTable()[min(max(major, OldestKnownMajor), NewestKnownMajor)]
}

// LookupSetting finds a configuration parameter of a major version by its case-insensitive name. A name of the form
// extension.parameter is always found, as a custom setting. It is safe for concurrent use.
func LookupSetting(name string, major int) (Setting, bool) {
	if setting, ok := settingsOf(major)[strings.ToLower(name)]; ok {
		return setting, true
	}
	if customName(name) {
		return Setting{Name: name, Type: SettingString, Context: ContextUser, Custom: true}, true
	}
	return Setting{}, false
}

// SettingNames returns the names of all parameters of a major version, sorted.
func SettingNames(major int) []string {
	settings := settingsOf(major)
	names := make([]string, 0, len(settings))
	for _, setting := range settings {
		names = append(names, setting.Name)
	}
	slices.Sort(names)
	return names
}

// customName reports whether a name has the form of an extension's parameter: two names joined by a dot.
func customName(name string) bool {
	class, parameter, _ := strings.Cut(name, ".")
	isName := func(text string) bool { return text != "" && nameLength(text) == len(text) }
	return isName(class) && isName(parameter)
}

// settingSuccessors maps removed parameters to their replacements, if the two names differ too much for NearestSetting
// to match them by spelling. A renamed parameter is listed in both directions.
var settingSuccessors = map[string]string{
	"checkpoint_segments":  "max_wal_size",
	"wal_keep_segments":    "wal_keep_size",
	"sort_mem":             "work_mem",
	"vacuum_mem":           "maintenance_work_mem",
	"force_parallel_mode":  "debug_parallel_query",
	"debug_parallel_query": "force_parallel_mode",
	"ssl_ecdh_curve":       "ssl_groups",
	"ssl_groups":           "ssl_ecdh_curve",
	"trigger_file":         "promote_trigger_file",
}

// NearestSetting returns the parameter that a misspelt name most likely means, or an empty string. It returns only
// parameters that can be set.
func NearestSetting(name string, major int) string {
	wanted := strings.ToLower(strings.ReplaceAll(name, "-", "_"))
	settings := settingsOf(major)
	if successor, ok := settings[settingSuccessors[wanted]]; ok {
		return successor.Name
	}
	nearest, least := "", math.MaxInt
	for _, candidate := range SettingNames(major) {
		lower := strings.ToLower(candidate)
		if settings[lower].Context == ContextInternal {
			continue
		}
		if distance := levenshtein.Distance(wanted, lower, nil); distance < least {
			nearest, least = candidate, distance
		}
	}
	if least > max(1, min(len(wanted)/4, 4)) {
		return ""
	}
	return nearest
}
