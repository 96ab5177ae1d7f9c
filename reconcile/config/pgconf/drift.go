package pgconf

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/hba"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

// The values of state.Drift.Where for configuration files.
const (
	inAuto    = "ALTER SYSTEM"
	inMain    = "postgresql.conf"
	inManaged = "ram.conf"
	inHBA     = pg.HBAFile
	inIdent   = pg.IdentFile
)

// keptLinesMarker ends ramd's part of pg_hba.conf or pg_ident.conf if the drift policy keeps manual changes. Only the
// lines after the marker are kept. The first matching line wins, so kept lines cannot lock out ramd or the other nodes.
const keptLinesMarker = "# Lines that are added below are kept, as the drift block of the spec specifies.\n"

// maxLineDrift limits the lines of one file that are reported.
const maxLineDrift = 20

// FindDrift compares the files on disk with those of assignment a. revert has the manual changes that the next write
// reverts. keep has the changes that a.DriftPolicy keeps, beginning with those made by ALTER SYSTEM. Values that look
// like secrets are masked.
func FindDrift(a state.Assignment, host HostValues, have pg.ConfigFiles) (revert, keep []state.Drift) {
	host.Found = have
	want := FilesFor(a, host)
	if a.DriftPolicy != nil {
		keep = slices.Concat(
			confDrift(a, inAuto, autoConf, want.Auto), confDrift(a, inMain, mainConf, want.Main),
			keptLineDrift(inHBA, spec.HBAPath, want.HBA), keptLineDrift(inIdent, spec.IdentPath, want.Ident))
	}
	if have == want || Outdated(a, host, have) {
		// Outdated files are as ramd wrote them under earlier conditions.
		return nil, keep
	}
	// Parameters are listed only if they were appended to ramd's text. Any other edit is reported for the whole file.
	var appended []state.Drift
	if strings.HasPrefix(have.Main, mainConf) {
		appended = confDrift(a, inMain, want.Main, have.Main)
	}
	revert = slices.Concat(
		orEdited(inManaged, want.Managed, have.Managed, confDrift(a, inManaged, want.Managed, have.Managed)),
		confDrift(a, inAuto, want.Auto, have.Auto),
		orEdited(inMain, want.Main, have.Main, appended),
		orEdited(inHBA, want.HBA, have.HBA, lineDrift(inHBA, spec.HBAPath, want.HBA, have.HBA)),
		orEdited(inIdent, want.Ident, have.Ident, lineDrift(inIdent, spec.IdentPath, want.Ident, have.Ident)))
	if have.Standby != want.Standby {
		revert = append(revert, state.Drift{
			Where: "file", Name: "standby.signal",
			Have: presence(have.Standby), Want: presence(want.Standby),
		})
	}
	return revert, keep
}

// keepDrift returns files with those manual changes in found that a.DriftPolicy keeps. It is idempotent. ram.conf is
// always replaced, because an edit there is indistinguishable from an earlier assignment.
func keepDrift(a state.Assignment, files, found pg.ConfigFiles) pg.ConfigFiles {
	major := a.Server.Version
	if a.DriftPolicy == nil {
		return files
	}
	auto := strings.TrimPrefix(found.Auto, autoConf)
	appended, intact := strings.CutPrefix(found.Main, mainConf)
	if !intact {
		appended = ""
	}
	entries, _ := pg.ParseConf(appended + "\n" + auto) // a line with a syntax error is reverted anyway
	effective := pg.EffectiveConf(entries)
	files.Auto += keptSettings(a, auto, effective)
	files.Main += keptSettings(a, appended, effective)
	if a.DriftPolicy.Keeps(spec.HBAPath, major) {
		files.HBA = withKeptLines(files.HBA, found.HBA, func(line string) error { return hba.CheckLine(line, major) })
	}
	if a.DriftPolicy.Keeps(spec.IdentPath, major) {
		files.Ident = withKeptLines(files.Ident, found.Ident, hba.CheckIdent)
	}
	return files
}

// keptSettings returns, verbatim, the lines of a configuration file that set a parameter which the drift policy keeps.
//
// It omits invalid values, with which PostgreSQL would not start. It also omits a value that equals the assigned value:
// the spec has adopted that value, and the line would override the spec's next change of the parameter. If the
// effective value equals the assigned value, all lines for that parameter are omitted, because an overridden line would
// otherwise take effect.
func keptSettings(a state.Assignment, text string, effective map[string]string) string {
	var kept strings.Builder
	for line := range strings.Lines(text) {
		entries, _ := pg.ParseConf(line) // a line with a syntax error has no entry
		if len(entries) == 0 {
			continue
		}
		name := strings.ToLower(entries[0].Name)
		value := entries[0].Value
		major := a.Server.Version
		valid := strings.Contains(name, ".") // PostgreSQL accepts any value for an unknown custom parameter
		if setting, known := pg.LookupSetting(name, major); known {
			valid = setting.Check(value) == nil
		}
		if !valid {
			continue
		}
		if assigned, isAssigned := a.Settings[name]; isAssigned {
			if sameValue(name, assigned, value, major) || sameValue(name, assigned, effective[name], major) {
				continue // the spec has adopted the value
			}
		}
		if a.DriftPolicy.Keeps(spec.ParametersPath+name, major) {
			kept.WriteString(line)
		}
	}
	return kept.String()
}

// withKeptLines returns own, keptLinesMarker, and the valid lines that follow the marker in found. It omits rules that
// are also in own: they are now part of the spec, and a copy would outlive their removal from the spec.
func withKeptLines(own, found string, check func(line string) error) string {
	text, accepted := own+keptLinesMarker, rulesOf(own)
	_, appended, _ := strings.Cut(found, keptLinesMarker)
	for line := range strings.Lines(appended) {
		r := rule(line)
		switch {
		case r == "": // a comment or an empty line
			text += line
		case check(r) == nil && !accepted[normalRule(r)]:
			text += line
		}
	}
	return text
}

// rule returns a line of pg_hba.conf or pg_ident.conf without its comment and the surrounding space.
func rule(line string) string {
	return strings.TrimSpace(hba.WithoutComment(strings.TrimRight(line, "\r\n")))
}

// orEdited returns drift or, if a file differs only in comments or order, an entry for the whole file.
func orEdited(file, want, have string, drift []state.Drift) []state.Drift {
	if len(drift) > 0 || want == have {
		return drift
	}
	return []state.Drift{{Where: "file", Name: file, Have: "edited", Want: "as written by ramd"}}
}

// confDrift returns the parameters that differ between two configuration files, sorted by name.
func confDrift(a state.Assignment, where, want, have string) []state.Drift {
	if want == have {
		return nil
	}
	wanted, err := pg.ParseConf(want)
	if err != nil {
		panic("pgconf: cannot parse a generated configuration file: " + err.Error())
	}
	found, err := pg.ParseConf(have)
	if err != nil {
		return []state.Drift{{Where: where, Name: "syntax", Have: err.Error(), Want: "as written by ramd"}}
	}
	from, to := confValues(found), confValues(wanted)
	var drift []state.Drift
	for _, name := range changedKeys(from, to) {
		lower := strings.ToLower(name)
		x := state.Drift{Path: spec.ParametersPath + lower, Where: where, Name: name, Have: from[name], Want: to[name]}
		if _, inFile := to[name]; !inFile {
			// Another file, ram.conf, may have the assigned value.
			x.Want = a.Settings[lower]
		}
		drift = append(drift, masked(x))
	}
	return drift
}

// lineDrift returns the rules that only one of two files has: the added ones, then the removed ones. Each is named
// after its line number in the file that has it.
func lineDrift(file, path, want, have string) []state.Drift {
	var drift []state.Drift
	add := func(text, other string, with func(d *state.Drift, rule string)) {
		others, number := rulesOf(other), 0
		for line := range strings.Lines(text) {
			number++
			if r := rule(line); r != "" && !others[normalRule(r)] && len(drift) < maxLineDrift {
				d := state.Drift{Path: path, Where: file, Name: fmt.Sprintf("line %d", number)}
				with(&d, r)
				drift = append(drift, masked(d))
			}
		}
	}
	if want != have {
		add(have, want, func(d *state.Drift, rule string) { d.Have = rule })
		add(want, have, func(d *state.Drift, rule string) { d.Want = rule })
	}
	return drift
}

// keptLineDrift returns the rules after keptLinesMarker.
func keptLineDrift(file, path, text string) []state.Drift {
	own, _, _ := strings.Cut(text, keptLinesMarker)
	return lineDrift(file, path, own, text)
}

func rulesOf(text string) map[string]bool {
	rules := map[string]bool{}
	for line := range strings.Lines(text) {
		rules[normalRule(rule(line))] = true
	}
	return rules
}

// normalRule returns a rule with single spaces between its fields.
func normalRule(rule string) string { return strings.Join(strings.Fields(rule), " ") }

func masked(d state.Drift) state.Drift {
	if spec.LooksSecret(d.Name, d.Have) || spec.LooksSecret(d.Name, d.Want) {
		d.Have, d.Want = spec.Masked(d.Have), spec.Masked(d.Want)
	}
	return d
}

func presence(exists bool) string {
	if exists {
		return "present"
	}
	return "absent"
}

func changedKeys(from, to map[string]string) []string {
	all := maps.Clone(from)
	maps.Copy(all, to)
	return slices.DeleteFunc(slices.Sorted(maps.Keys(all)), func(name string) bool {
		old, had := from[name]
		value, has := to[name]
		return had == has && old == value
	})
}
