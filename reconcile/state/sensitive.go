package state

import (
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/spec"
)

// SensitiveValues are the sensitive values of all stored revisions. A value that one revision marks as sensitive is
// also hidden in earlier revisions and in assignments. SensitiveValues is immutable.
type SensitiveValues struct {
	current *spec.Cluster
	// values has the name and text of each sensitive value, and whether a revision has marked it.
	values   map[namedValue]bool
	redactor *spec.Redactor
}

type namedValue struct{ name, text string }

// SensitiveValues returns the sensitive values of the stored revisions: those that a spec marks, and those that look
// like secrets. A mark of an earlier revision does not count if the current spec has the same value unmarked. The cost
// grows with the size of the history.
func (r *Record) SensitiveValues() *SensitiveValues {
	s := &SensitiveValues{current: r.Spec, values: map[namedValue]bool{}}
	marked := map[namedValue]bool{}
	for _, revision := range r.History {
		for _, v := range revision.Spec.Values() {
			key := namedValue{v.Name, v.Text}
			marked[key] = marked[key] || v.Marked
		}
	}
	// The current spec overrides the history. Two passes are needed, because a value that it has several times is
	// marked if any occurrence is.
	current := r.Spec.Values()
	for _, v := range current {
		marked[namedValue{v.Name, v.Text}] = false
	}
	for _, v := range current {
		if v.Marked {
			marked[namedValue{v.Name, v.Text}] = true
		}
	}
	var values []spec.Value
	for key, isMarked := range marked {
		// An unmarked value is sensitive too if it looks like a secret.
		if v := (spec.Value{Name: key.name, Text: key.text, Marked: isMarked}); v.Sensitive() {
			s.values[key], values = isMarked, append(values, v)
		}
	}
	s.redactor = spec.NewRedactor(values)
	return s
}

// Redactor returns the redactor that removes the values from free text.
func (s *SensitiveValues) Redactor() *spec.Redactor { return s.redactor }

// Mark returns a stored spec with marks on the values that other revisions have marked. The current spec keeps its own
// marks, so that applying it again does not create a new revision.
func (s *SensitiveValues) Mark(c *spec.Cluster) *spec.Cluster {
	marked := c.MapValues(func(v spec.Value) spec.Value {
		v.Marked = v.Marked || s.values[namedValue{v.Name, v.Text}]
		return v
	})
	// MapValues returns c itself if it changes nothing.
	if marked != c && s.current != nil && c.Digest() == s.current.Digest() {
		return c
	}
	return marked
}

// minSourceMatch is the length in bytes of the shortest value that Source looks for. Shorter ones occur by chance.
const minSourceMatch = 4

// Source returns the source text of c, or an empty string if the text may contain a sensitive value; callers then
// display c instead. The value is not masked in place, because an unrelated word may equal the value, and masking that
// word would reveal the value.
func (s *SensitiveValues) Source(c *spec.Cluster, source string) string {
	if s.Mark(c) != c {
		return "" // the text predates the mark, and may contain any part of the value, for example in a variable's default
	}
	for _, v := range c.Values() {
		// The text may have the value literally, or with the escapes of a quoted string.
		quoted := strconv.Quote(v.Text)
		written := strings.Contains(source, v.Text) || strings.Contains(source, quoted[1:len(quoted)-1])
		if written && len(v.Text) >= minSourceMatch && v.Sensitive() {
			return ""
		}
	}
	return source
}

// Revision prepares a revision for output. The function hide replaces the sensitive values of its spec.
func (s *SensitiveValues) Revision(r Revision, hide func(*spec.Cluster) *spec.Cluster) Revision {
	if marked := s.Mark(r.Spec); marked.HasSensitive() {
		if marked != r.Spec { // a variable may have had the value before it was marked
			r.Inputs = r.Inputs.masked()
		}
		r.Inputs.Files = nil // a digest would allow guessing a secret in the file
		r.Source = s.Source(r.Spec, r.Source)
		r.Spec, r.Digest = hide(marked), marked.PublicDigest()
	}
	return r
}

// Proposal is like Revision for a spec that waits for approval, which may be nil.
func (s *SensitiveValues) Proposal(p *ProposedSpec, hide func(*spec.Cluster) *spec.Cluster) *ProposedSpec {
	if p == nil {
		return nil
	}
	out := *p
	out.Spec, out.Source = hide(s.Mark(p.Spec)), s.Source(p.Spec, p.Source)
	return &out
}

// assignment returns an assignment with spec.Mask in place of each sensitive value.
func (s *SensitiveValues) assignment(a Assignment) Assignment {
	mask := func(name, text string) string {
		// Only the presence of the key counts. The entry is false for a value that merely looks like a secret.
		if _, sensitive := s.values[namedValue{name, text}]; sensitive {
			return spec.Mask
		}
		return text
	}
	masked := func(settings map[string]string) map[string]string {
		settings = maps.Clone(settings)
		for name, text := range settings {
			settings[name] = mask(name, text)
		}
		return settings
	}
	a.Settings = masked(a.Settings)
	a.Task.Upgrade = edited(a.Task.Upgrade, func(t *UpgradeTask) { t.Settings = masked(t.Settings) })
	a.HBA = mapped(a.HBA, func(line string) string { return mask(spec.HBAValue, line) })
	a.Ident = mapped(a.Ident, func(line string) string { return mask(spec.IdentValue, line) })
	return a
}

// RedactReport removes the sensitive values from the messages in a report, which quote PostgreSQL and its configuration
// files. It does not modify the memory that the report points to. Events, notifications and status are derived from
// reports, so each node redacts its report before sending it.
func (s *SensitiveValues) RedactReport(r *Report) {
	if len(s.values) == 0 {
		return
	}
	redact := s.redactor.Redact
	r.TLSProblem = redact(r.TLSProblem)
	r.CertificateProblem = redact(r.CertificateProblem)
	r.SpecFileProblem = redact(r.SpecFileProblem)
	r.UpgradeUnfinished = redact(r.UpgradeUnfinished)
	r.Repairs = mapped(r.Repairs, func(repair RepairReport) RepairReport {
		repair.Obstacle = redact(repair.Obstacle)
		return repair
	})
	r.Data.RestoreWarnings = redact(r.Data.RestoreWarnings)
	r.Objects = edited(r.Objects, func(o *ObjectReport) {
		o.Problems, o.Warnings = mapped(o.Problems, redact), mapped(o.Warnings, redact)
		redactText := func(c ObjectConflict) ObjectConflict {
			c.Text = redact(c.Text)
			return c
		}
		o.Conflicts = mapped(o.Conflicts, redactText)
		o.Held = mapped(o.Held, redactText)
		o.Changes = mapped(o.Changes, func(c ObjectChange) ObjectChange {
			c.SQL, c.Details = redact(c.SQL), mapped(c.Details, redact)
			return c
		})
		o.Drift, o.Reverted = mapped(o.Drift, s.RedactDrift), mapped(o.Reverted, s.redactReverted)
	})
	r.Conditions = mapped(r.Conditions, func(c Condition) Condition {
		c.Message = redact(c.Message)
		c.Remedy = redact(c.Remedy)
		c.Detail = redact(c.Detail)
		return c
	})
	r.Problem = edited(r.Problem, func(p *Problem) { p.Text = redact(p.Text) })
	r.Transfer = edited(r.Transfer, func(t *TransferReport) { t.Problem = redact(t.Problem) })
	r.Pools = edited(r.Pools, func(p *PoolsReport) { p.Reason = redact(p.Reason) })
	r.SlotCopies.Problem = redact(r.SlotCopies.Problem)
	r.Cache = edited(r.Cache, func(c *CacheReport) { c.Problem = redact(c.Problem) })
	r.Upgrade.Failure = redact(r.Upgrade.Failure)
	r.UpgradeCheck = r.UpgradeCheck.Redacted(s.redactor)
	r.Rejected = edited(r.Rejected, func(p *RejectedSettings) { p.Reason = redact(p.Reason) })
	r.RejectedReload = edited(r.RejectedReload, func(p *RejectedSettings) { p.Reason = redact(p.Reason) })
	r.Jobs = mapped(r.Jobs, func(j JobReport) JobReport {
		j.Error = redact(j.Error)
		j.Result.Text = redact(j.Result.Text)
		j.Result.Warning = redact(j.Result.Warning)
		j.Result.Survey = edited(j.Result.Survey, func(s *Survey) { *s = s.redacted(redact) })
		j.Result.Catalog = edited(j.Result.Catalog, func(c *Catalog) {
			c.Backups = mapped(c.Backups, func(b CatalogBackup) CatalogBackup {
				b.Invalid, b.DatabaseDamage = redact(b.Invalid), redact(b.DatabaseDamage)
				return b
			})
		})
		return j
	})
	r.Staging = edited(r.Staging, func(p *StagingReport) { p.Error, p.Warnings = redact(p.Error), redact(p.Warnings) })
	r.Rebuild = edited(r.Rebuild, func(p *RebuildProblem) { p.Reason = redact(p.Reason) })
	r.Surveys = maps.Clone(r.Surveys)
	for name, survey := range r.Surveys {
		r.Surveys[name] = survey.redacted(redact)
	}
	r.UnusableBackups = maps.Clone(r.UnusableBackups)
	for id, b := range r.UnusableBackups {
		b.Reason = redact(b.Reason)
		r.UnusableBackups[id] = b
	}
	r.Databases = edited(r.Databases, func(c *pg.DatabaseCheck) { c.Error = redact(c.Error) })
	r.Kept = mapped(r.Kept, func(k pg.KeptFiles) pg.KeptFiles {
		k.Reason = redact(k.Reason)
		return k
	})
	r.ReceiverError, r.ListenProblem = redact(r.ReceiverError), redact(r.ListenProblem)
	r.Unproven = edited(r.Unproven, func(u *Unproven) { u.Error = redact(u.Error) })
	r.LoginFailure = edited(r.LoginFailure, func(f *LoginFailure) { f.Error = redact(f.Error) })
	r.Links = mapped(r.Links, func(l LinkResult) LinkResult { return LinkResult{l.Link, redact(l.Error), l.Rejected} })
	r.Paths = mapped(r.Paths, func(p PathResult) PathResult { return PathResult{p.Link, p.Quality, redact(p.Error)} })
	r.Unbound = mapped(r.Unbound, func(u UnboundAddress) UnboundAddress { return UnboundAddress{redact(u.Address), u.Available} })
	r.WALStore = edited(r.WALStore, func(w *WALStoreReport) { w.Problem = redact(w.Problem) })
	r.Endpoint = edited(r.Endpoint, func(e *EndpointReport) {
		e.Waiting = redact(e.Waiting)
		e.CommandError = redact(e.CommandError)
		e.Problem = redact(e.Problem)
		e.SessionError = redact(e.SessionError)
	})
	r.PoolerHook = edited(r.PoolerHook, func(h *HookReport) { h.Problem = redact(h.Problem) })
	r.SummarizerFailure = redact(r.SummarizerFailure)
	r.Archive = edited(r.Archive, func(a *ArchiveReport) {
		a.Failure = redact(a.Failure)
		a.Destinations = mapped(a.Destinations, func(d DestinationReport) DestinationReport {
			d.Failure = redact(d.Failure)
			return d
		})
	})
	r.Pooler = edited(r.Pooler, func(p *PoolerReport) { p.Problem = redact(p.Problem) })
	r.ReadPooler = edited(r.ReadPooler, func(p *PoolerReport) { p.Problem = redact(p.Problem) })
	r.Diagnostics = edited(r.Diagnostics, func(d *pg.Diagnostics) {
		d.WriteError = redact(d.WriteError)
		d.Error = redact(d.Error)
		d.RoleSettings = slices.Clone(d.RoleSettings)
		for i, setting := range d.RoleSettings {
			d.RoleSettings[i].Value = s.RedactDrift(Drift{Name: setting.Name, Have: setting.Value}).Have
		}
	})
	r.Drift, r.KeptDrift = mapped(r.Drift, s.RedactDrift), mapped(r.KeptDrift, s.RedactDrift)
}

// edited returns a pointer to an edited copy of *p, or nil if p is nil.
func edited[T any](p *T, edit func(*T)) *T {
	if p == nil {
		return nil
	}
	copied := *p
	edit(&copied)
	return &copied
}

// mapped returns a copy of s with f applied to each element, or nil if s is nil.
func mapped[T any](s []T, f func(T) T) []T {
	s = slices.Clone(s)
	for i := range s {
		s[i] = f(s[i])
	}
	return s
}

// Redacted returns a copy of the cluster state without secrets and tokens, and with spec.Mask in place of each
// sensitive value. A redacted spec can be planned against it.
func (r *Record) Redacted() *Record {
	s, out := r.SensitiveValues(), *r
	out.Secrets = Secrets{}
	out.Rotation = r.Rotation.Masked()
	out.Tokens = nil
	out.Spec, out.PendingSpec = r.Spec.Redacted(), s.Proposal(r.PendingSpec, (*spec.Cluster).Redacted)
	out.Source = r.Source.redacted()
	out.History = nil
	// History stores the roles and databases of earlier revisions as deltas. RevisionsBackward expands them, because
	// each digest is computed again without the sensitive values, and must cover the complete spec.
	for old := range r.RevisionsBackward() {
		out.History = append(out.History, s.Revision(old, (*spec.Cluster).Redacted))
	}
	slices.Reverse(out.History) // oldest first, as in r
	out.Reverted, out.Assignments = mapped(r.Reverted, s.redactReverted), maps.Clone(r.Assignments)
	for node, a := range out.Assignments {
		out.Assignments[node] = s.assignment(a)
	}
	return &out
}
