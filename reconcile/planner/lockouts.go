package planner

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/agext/levenshtein"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/hba"
	"github.com/ramhq/ram/reconcile/review/lockout"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

// minSampledPeriod is how long all nodes must have sampled their sessions before the absence of a client counts.
const minSampledPeriod = 10 * time.Minute

// checkClients adds an effect for each kind of recent client that the desired spec locks out. If the check is complete
// and there is none, it clears the possible lockouts, which follow from the two specs alone.
// A cleared effect is shown, but needs no approval.
func (d *reviewer) checkClients() {
	// The nodes return their samples of sessions with the host checks, which the leader's periodic plans lack.
	isLive := d.obs.HostChecks != nil && d.rec.SystemID != 0
	if !isLive || d.rec.Spec == nil || !d.out.isPreview() {
		return
	}
	result := lockout.Check(d.rec, asClientsFindIt(d.written), d.obs)
	// A node's samples begin when its ramd starts. In a new cluster there were no clients before them.
	isNewCluster := len(d.rec.History) == 0 || d.obs.Now.Sub(d.rec.History[0].At) < minSampledPeriod
	if result.Period < minSampledPeriod && !isNewCluster {
		result.Unchecked = append(result.Unchecked, "a node has samples of only the last "+roundedDuration(result.Period))
	}
	plan := &d.out.plan
	for i := range plan.Effects {
		switch e := &plan.Effects[i]; {
		case e.Kind != state.EffectPossibleLockout:
		case len(result.Unchecked) > 0:
			e.Detail = "the check of recent clients did not finish: " + strings.Join(result.Unchecked, "; ")
		case len(result.Findings) == 0:
			e.Cleared = true
			e.Detail = "but none that was seen in the last " + roundedDuration(result.Period)
		}
	}
	for _, f := range result.Findings {
		plan.Effects = append(plan.Effects, lockoutEffect(f))
	}
	for _, f := range result.Admitted {
		plan.Effects = append(plan.Effects, admissionEffect(f))
	}
}

// asClientsFindIt returns c without the poolers that its release stops. The servers keep their addresses and rules.
func asClientsFindIt(c *spec.Cluster) *spec.Cluster {
	if c.ReleaseTo == "" || !c.EndpointIsPooled() {
		return c
	}
	released := *c
	released.Pooler = nil
	return &released
}

// warnOfUnadmittedRoles names each login role that hba does not admit, unless that is already so in the current spec.
func (d *reviewer) warnOfUnadmittedRoles() {
	if !d.out.isPreview() {
		return
	}
	known := lockout.UnadmittedRoles(d.rec.Spec)
	for _, name := range lockout.UnadmittedRoles(d.written) {
		if slices.Contains(known, name) {
			continue
		}
		d.out.plan.Warnings = append(d.out.plan.Warnings, fmt.Sprintf(
			"role %s can log in only through the Unix socket, because no line of hba admits it; add one to postgres.hba", name))
	}
}

// warnOfMisspelledDatabases names each line of hba with a password whose database is unknown, but resembles a declared
// one. A name that the current hba already has counts as known.
func (d *reviewer) warnOfMisspelledDatabases() {
	if !d.out.isPreview() {
		return
	}
	known := map[string]bool{pg.Database: true}
	for _, db := range d.written.Databases {
		known[db.Name], known[db.RenamedFrom] = true, true
	}
	for _, check := range d.obs.HostChecks {
		if check.Logins == nil {
			continue
		}
		for name := range check.Logins.Before.Databases {
			known[name] = true
		}
	}
	if before := d.rec.Spec; before != nil {
		for _, line := range before.Postgres.HBA {
			rule, _ := hba.ParsePasswordRule(line, before.Postgres.Version)
			for _, name := range rule.Databases {
				known[name] = true
			}
		}
	}
	for i, line := range d.written.Postgres.HBA {
		rule, _ := hba.ParsePasswordRule(line, d.written.Postgres.Version)
		for _, name := range rule.Databases {
			if known[name] {
				continue
			}
			// The warning omits the unknown name, because the line may be sensitive.
			if similar := similarDatabase(d.written, name); similar != "" {
				d.out.plan.Warnings = append(d.out.plan.Warnings, fmt.Sprintf(
					"hba[%d] names a database that the spec does not declare; did you mean %s?", i, similar))
			}
		}
	}
}

// similarDatabase returns the declared database that is nearest to name, or "" if each needs more than two edits or
// differs in at least half of its characters.
func similarDatabase(c *spec.Cluster, name string) string {
	nearest, least := "", 3
	for _, db := range c.Databases {
		edits := levenshtein.Distance(name, db.Name, nil)
		if db.Ensure != spec.Absent && edits < least && 2*edits < len(db.Name) {
			nearest, least = db.Name, edits
		}
	}
	return nearest
}

// admissionEffect names a client that gets its access back. That does no harm, so the effect is cleared.
func admissionEffect(f lockout.Finding) Effect {
	verb := "admits "
	if !f.Certain {
		verb = "may admit "
	}
	return Effect{
		Kind: state.EffectReadmission, Impact: spec.ImpactNone, Object: f.Object,
		Text: verb + f.Client + " again", Cleared: true,
	}
}

func lockoutEffect(f lockout.Finding) Effect {
	verb := "locks out "
	if !f.Certain {
		verb = "may lock out "
	}
	presence := state.Count(f.Sessions, "session") + " now"
	if f.Sessions == 0 {
		presence = "last seen " + roundedDuration(f.Ago) + " ago"
	}
	return Effect{
		Kind: state.EffectLockout, Impact: spec.ImpactLockout, Object: f.Object,
		Text: verb + f.Client, Detail: presence + "; " + f.Reason,
	}
}

// roundedDuration formats a duration in its largest unit, rounded down.
func roundedDuration(d time.Duration) string {
	switch {
	case d < time.Minute:
		return fmt.Sprintf("%ds", d/time.Second)
	case d < 2*time.Hour:
		return fmt.Sprintf("%dm", d/time.Minute)
	}
	return fmt.Sprintf("%dh", d/time.Hour)
}
