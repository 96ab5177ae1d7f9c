package spec

import (
	"path"
	"slices"
	"strings"
	"time"

	"github.com/ramhq/ram/pg"
)

// Drift selects the manual changes to the servers that ram leaves in place. All others are reverted. Patterns match the
// attribute paths postgres.parameters.NAME, postgres.hba, postgres.ident, slot.NAME, role.NAME, database.NAME and
// database.NAME.KIND.NAME (for a grant, the name of its role). In a pattern, * matches any characters. If both lists
// match, the longer pattern wins. Parameters that need a restart, or that replication, failover or durability depend
// on, are always reverted.
type Drift struct {
	// Report lists the attributes whose manual changes are kept, and shown in status, events and metrics.
	Report []string `json:"report,omitempty"`
	// Ignore lists the attributes whose manual changes are kept silently.
	Ignore []string `json:"ignore,omitempty"`
	// Interval is the time between the primary's comparisons of its roles and databases with the spec.
	//
	// Allowed: "1s" or more
	//
	// Default: "10s"
	Interval Duration `json:"interval,omitempty"`
}

// CheckInterval returns Interval or its default. d may be nil.
func (d *Drift) CheckInterval() time.Duration {
	if d == nil || d.Interval == 0 {
		return 10 * time.Second
	}
	return d.Interval.Std()
}

// Policy returns the patterns without the interval, or nil if there are none. d may be nil.
func (d *Drift) Policy() *Drift {
	if d == nil || len(d.Report)+len(d.Ignore) == 0 {
		return nil
	}
	return &Drift{Report: d.Report, Ignore: d.Ignore}
}

// DriftAction is the response to a manual change.
type DriftAction string

// The values of DriftAction.
const (
	DriftRevert DriftAction = "revert"
	DriftReport DriftAction = "report"
	DriftIgnore DriftAction = "ignore"
)

// Attribute paths of drift. ParametersPath and SlotsPath are followed by a name in lower case.
const (
	ParametersPath = "postgres.parameters."
	HBAPath        = "postgres.hba"
	IdentPath      = "postgres.ident"
	SlotsPath      = "slot."
)

// Action returns the response to a manual change of the attribute with the given path, on the given major version of
// PostgreSQL. A nil Drift reverts everything.
func (d *Drift) Action(attribute string, major int) DriftAction {
	if d == nil {
		return DriftRevert
	}
	report, ignore := longestMatch(d.Report, attribute), longestMatch(d.Ignore, attribute)
	switch {
	case max(report, ignore) == 0 || alwaysRevertedReason(attribute, major) != "":
		return DriftRevert
	case ignore > report:
		return DriftIgnore
	}
	return DriftReport
}

// Keeps reports whether Action leaves a manual change in place.
func (d *Drift) Keeps(attribute string, major int) bool {
	return d.Action(attribute, major) != DriftRevert
}

// Equal reports whether both are nil, or have the same patterns.
func (d *Drift) Equal(other *Drift) bool {
	if d == nil || other == nil {
		return d == other
	}
	return slices.Equal(d.Report, other.Report) && slices.Equal(d.Ignore, other.Ignore)
}

// longestMatch returns the length of the longest pattern that matches, or zero.
func longestMatch(patterns []string, attribute string) (length int) {
	for _, pattern := range patterns {
		if matches(pattern, attribute) {
			length = max(length, len(pattern))
		}
	}
	return length
}

// matches reports whether pattern matches an attribute path. It ignores case, as PostgreSQL does in parameter names. A
// malformed pattern matches nothing.
func matches(pattern, attribute string) bool {
	matched, _ := path.Match(strings.ToLower(pattern), strings.ToLower(attribute))
	return matched
}

// criticalParameters are patterns of parameters that are always reverted. The parameters in managedParameters and
// unsafeValues, and parameters that need a restart, are always reverted too.
var criticalParameters = []struct {
	patterns []string
	reason   string
}{
	{archiveParameters, "point-in-time recovery depends on it"},
	{[]string{"wal_sync_method"}, "durability depends on it"},
	{[]string{"ssl", "ssl_*"}, "the connections between the nodes depend on it"},
	{[]string{"session_preload_libraries", "local_preload_libraries", "pgraft.*"}, "the sessions of ram depend on it"},
	{[]string{"hot_standby_feedback"}, "the copies of logical slots depend on it"},
	{
		[]string{"recovery_min_apply_delay", "restart_after_crash", "wal_receiver_timeout", "wal_retrieve_retry_interval", "wal_sender_timeout"},
		"failover depends on it",
	},
}

// alwaysRevertedReason returns the reason why a manual change to an attribute is reverted regardless of the policy, or
// "" if the policy decides. A new kind of attribute is always reverted until it has a case here.
func alwaysRevertedReason(attribute string, major int) string {
	name, isParameter := strings.CutPrefix(strings.ToLower(attribute), ParametersPath)
	switch {
	// DatabasePath and RolePath with an empty name return the prefix of all such paths.
	case attribute == HBAPath, attribute == IdentPath, strings.HasPrefix(attribute, DatabasePath("")):
		return ""
	case strings.HasPrefix(attribute, RolePath("")) && !ReservedRole(strings.TrimPrefix(attribute, RolePath(""))):
		return ""
	case strings.HasPrefix(attribute, SlotsPath) && !strings.HasPrefix(attribute, SlotsPath+pg.SlotPrefix):
		return ""
	// This includes the roles of ram and PostgreSQL, and the slots that ram creates for its nodes.
	case !isParameter:
		return "ram depends on it"
	case slices.ContainsFunc(unsafeValues, func(v unsafeValue) bool { return v.parameter == name }):
		return "some of its values can lose data or break replication"
	}
	// An empty spec has no archive block, so the archive parameters are left to criticalParameters.
	if managed, ok := new(Cluster).ManagedParameter(name); ok {
		return managed.Reason
	}
	for _, group := range criticalParameters {
		if longestMatch(group.patterns, name) > 0 {
			return group.reason
		}
	}
	if setting, known := pg.LookupSetting(name, major); known && setting.Context.NeedsRestart() {
		return "it needs a restart, and a value that ram has not tested could prevent the next start"
	}
	return ""
}

// validateDrift checks the drift block against all attribute paths that can drift. The parameters among them depend on
// the PostgreSQL version, so it checks nothing if that is invalid.
func (c *Cluster) validateDrift(p *problems) {
	if c.Drift == nil || !c.versionUsable() {
		return
	}
	if c.Drift.CheckInterval() < time.Second {
		p.errorf("drift.interval", `write "1s" or more; the default is "10s"`, "interval is %s, which is too short", c.Drift.Interval)
	}
	attributes := []string{HBAPath, IdentPath}
	for _, name := range pg.SettingNames(c.Postgres.Version) {
		attributes = append(attributes, ParametersPath+name)
	}
	for _, s := range c.Slots {
		// The policy does not apply to logical slots.
		if !s.Logical() {
			attributes = append(attributes, SlotsPath+s.Name)
		}
	}
	for _, o := range c.Objects() {
		attributes = append(attributes, o.Path)
	}
	for i, pattern := range c.Drift.Report {
		c.validateDriftPattern(p, indexPath("drift.report", i), pattern, attributes)
	}
	for i, pattern := range c.Drift.Ignore {
		at := indexPath("drift.ignore", i)
		if slices.Contains(c.Drift.Report, pattern) {
			p.errorf(at, "remove it from one of the lists", "%q is both reported and ignored", pattern)
			continue
		}
		c.validateDriftPattern(p, at, pattern, attributes)
	}
}

// validateDriftPattern requires a pattern to match an attribute whose drift can be kept. It may also match others.
func (c *Cluster) validateDriftPattern(p *problems, at, pattern string, attributes []string) {
	const example = `write a path such as "postgres.parameters.work_mem", "postgres.parameters.log_*" or "postgres.hba"`
	if _, err := path.Match(pattern, ""); err != nil {
		p.errorf(at, example, "%q is not a valid pattern", pattern)
		return
	}
	matched := slices.DeleteFunc(slices.Clone(attributes), func(a string) bool { return !matches(pattern, a) })
	name, isParameter := strings.CutPrefix(pattern, ParametersPath)
	if isParameter && strings.Contains(name, ".") {
		matched = append(matched, pattern) // the parameters of extensions are not known
	}
	major := c.Postgres.Version
	switch {
	case len(matched) == 0 && strings.HasPrefix(pattern, SlotsPath):
		p.errorf(at, "the policy does not apply to logical slots, or to the slots of ram", "%q matches no physical slot block", pattern)
	case len(matched) == 0:
		detail := example
		if nearest := pg.NearestSetting(name, major); nearest != "" {
			detail = `did you mean "` + ParametersPath + nearest + `"?`
		}
		p.errorf(at, detail, "%q matches no attribute", pattern)
	case !slices.ContainsFunc(matched, func(a string) bool { return alwaysRevertedReason(a, major) == "" }):
		p.errorf(at, "remove the pattern; ramctrl pause suspends all repairs",
			"manual changes to %s are always reverted: %s", matched[0], alwaysRevertedReason(matched[0], major))
	}
}
