package upgrade

import (
	"cmp"
	"fmt"
	"maps"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/instance/private"
)

// weakened lists the parameters whose explicit value permits less from some version on. A comparison of the defaults
// cannot find these. The source is the section "Migration" and the list of new parameters in each version's release
// notes.
var weakened = []struct {
	name  string
	since int
	// successor is the parameter that keeps the effect if it has factor times the old value of name. standard is its
	// default, in its base unit.
	successor        string
	factor, standard float64
	effect           string
}{
	{"max_locks_per_transaction", 19, "max_locks_per_transaction", 2, 128, "provides about 40% fewer locks"},
	{"autovacuum_max_workers", 18, "autovacuum_worker_slots", 1, 16, "is limited by autovacuum_worker_slots"},
	{"io_combine_limit", 18, "io_max_combine_limit", 1, 16, "is limited by io_max_combine_limit"},
}

// weakenedSettings returns a warning for each parameter in before, the settings of version from, whose effect after, the
// settings of version to, do not keep.
func weakenedSettings(from, to int, before, after map[string]string) (warnings []string) {
	for _, w := range weakened {
		was, isSet := number(after, w.name, to)
		if from >= w.since || to < w.since || !isSet {
			continue
		}
		if w.successor == w.name {
			// The new spec may have raised the value already. If the old version has none, it uses its default.
			running, _ := number(before, w.name, from)
			was = cmp.Or(running, w.standard/w.factor)
		}
		have, hasSuccessor := number(after, w.successor, to)
		if !hasSuccessor {
			have = w.standard
		}
		if need := w.factor * was; have < need {
			warnings = append(warnings, fmt.Sprintf("from PostgreSQL %d on, %s = %s %s: to keep its effect, set %s = %.0f "+
				"together with the new version", w.since, w.name, after[w.name], w.effect, w.successor, need))
		}
	}
	return warnings
}

// number returns the value of a numeric parameter in its base unit, and false if it is not set or is invalid.
func number(settings map[string]string, name string, major int) (float64, bool) {
	setting, exists := pg.LookupSetting(name, major)
	if !exists || settings[name] == "" {
		return 0, false
	}
	value, err := setting.Number(settings[name])
	return value, err == nil
}

// checkLimits adds the warnings of weakenedSettings, also for values from ALTER SYSTEM.
func (c *checker) checkLimits() {
	files, _ := c.dir.Conf.Read() // checkAutoConf reports an error
	before, _ := private.Configured(files)
	altered, _ := private.Configured(pg.ConfigFiles{Auto: files.Auto})
	after := map[string]string{}
	maps.Copy(after, c.to.Settings)
	maps.Copy(after, altered)
	c.Warnings = append(c.Warnings, weakenedSettings(c.dir.Major, c.to.Binaries.Major, before, after)...)
}
