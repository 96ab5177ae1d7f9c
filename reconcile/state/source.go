package state

import (
	"fmt"
	"maps"
	"time"

	"github.com/ramhq/ram/spec"
)

// Commit identifies a Git commit. The zero Commit is none.
type Commit struct {
	// ID is the full object name in hexadecimal.
	ID      string `json:"id"`
	Author  string `json:"author"`
	Subject string `json:"subject"`
	// Signer is the SSH principal or OpenPGP user ID whose signature was verified; empty if none was.
	Signer string `json:"signer,omitempty"`
	// Tag is the tag that selected the commit, if the source follows tags.
	Tag string `json:"tag,omitempty"`
}

// ShortID abbreviates the ID of a commit for display.
func ShortID(id string) string { return id[:min(len(id), 10)] }

// Short returns the abbreviated ID.
func (c Commit) Short() string { return ShortID(c.ID) }

// Describe returns the subject, author, tag and signer in one line.
func (c Commit) Describe() string {
	text := fmt.Sprintf("%q by %s", c.Subject, c.Author)
	if c.Tag != "" {
		text += ", tag " + c.Tag
	}
	if c.Signer != "" {
		text += ", signed by " + c.Signer
	}
	return text
}

// SourceCommit is the commit from which a revision was evaluated.
type SourceCommit struct {
	Commit Commit `json:"commit"`
	// ApprovedBy is the operator who approved the commit; empty if it needed no approval.
	ApprovedBy string `json:"approved_by,omitempty"`
}

// Inputs are the values on which the evaluation of a spec depended, besides its own files.
type Inputs struct {
	// Variables are the values of the variables by name, as HCL expressions. Sensitive ones are masked.
	Variables map[string]string `json:"variables,omitempty"`
	// Files are the digests of the files that were read by file() or as part of a module, by path.
	Files map[string]string `json:"files,omitempty"`
}

// masked returns the inputs without the values of the variables.
func (in Inputs) masked() Inputs {
	in.Variables = maps.Clone(in.Variables)
	for name := range in.Variables {
		in.Variables[name] = spec.Mask
	}
	return in
}

// Source is the replicated state of the spec's Git source. Package gitsync decides how it changes. All fields but Version
// are zero while the spec has no source block.
type Source struct {
	// Version increases with each change of the source or the spec, so that a decision based on an older state is
	// rejected.
	Version uint64 `json:"version,omitempty"`

	// Applied is the last commit that was accepted, Digest the digest of its spec, and Signers the content of its
	// allowed_signers file. The file is kept because a new leader cannot fetch a commit that was force-pushed away.
	Applied Commit `json:"applied,omitzero"`
	Digest  string `json:"digest,omitempty"`
	Signers string `json:"signers,omitempty"`
	// RollingOut is set from the acceptance of a commit until the cluster has converged.
	RollingOut bool `json:"rolling_out,omitempty"`

	// Head is the last commit that was fetched. HeadDigest is the digest of the last valid spec that was fetched.
	Head       Commit `json:"head,omitzero"`
	HeadDigest string `json:"head_digest,omitempty"`
	// Rejection is the reason why Head cannot be applied. It is checked again after every fetch.
	Rejection string `json:"rejection,omitempty"`
	// Unapproved has the text of each effect for which Head awaits approval, and UnapprovedKinds has the kinds in the
	// same order. The kinds are missing if the effects were recorded with a format that lacks them.
	Unapproved      []string     `json:"unapproved,omitempty"`
	UnapprovedKinds []EffectKind `json:"unapproved_kinds,omitempty" since:"9"`

	FetchError *FetchError   `json:"fetch_error,omitempty"`
	Failed     *FailedCommit `json:"failed,omitempty"`
	Approval   *Approval     `json:"approval,omitempty"`
	Override   *Override     `json:"override,omitempty"`
	Suspension *Suspension   `json:"suspension,omitempty"`
}

// SetUnapproved replaces the effects for which Head awaits approval.
func (s *Source) SetUnapproved(effects Effects) {
	s.Unapproved = effects.Texts()
	s.UnapprovedKinds = effects.Kinds()
}

// FetchError is the failure of the latest fetch.
type FetchError struct {
	Message string `json:"message"`
	// Unreachable is false if the remote responded, but lacks the branch or tag, or is too large.
	Unreachable bool `json:"unreachable,omitempty"`
	// Since is the time of the first of the consecutive failures.
	Since time.Time `json:"since"`
}

// FailedCommit is a commit whose settings prevent PostgreSQL from starting. Commits with the same spec are not retried.
type FailedCommit struct {
	Commit string `json:"commit"`
	Digest string `json:"digest,omitempty"`
	Reason string `json:"reason"`
}

// Approval permits one commit to have the listed effects.
type Approval struct {
	Commit  string   `json:"commit"`
	Effects []string `json:"effects"`
	By      string   `json:"by"`
}

// Override is a change of the spec that did not come from the source.
type Override struct {
	By       string    `json:"by"`
	At       time.Time `json:"at"`
	Revision uint64    `json:"revision"`
	// HeadDigest is Source.HeadDigest at that time. A commit with another spec ends the override.
	HeadDigest string `json:"head_digest,omitempty"`
}

// Suspension keeps new commits from being applied.
type Suspension struct {
	By     string    `json:"by"`
	At     time.Time `json:"at"`
	Reason string    `json:"reason,omitempty"`
	// Until is when the suspension ends; zero if only ramctrl source resume ends it.
	Until time.Time `json:"until,omitzero"`
}

// CommitState is the outcome of a commit, as reported to a Git forge.
type CommitState string

const (
	CommitPending CommitState = "pending"
	CommitSuccess CommitState = "success"
	CommitFailure CommitState = "failure"
)

// UpdateSource replaces the state of the source, and accepts the spec of a commit in the same Raft entry.
type UpdateSource struct {
	// Source is the new state. Its Version is that of the state from which it was computed.
	Source Source      `json:"source"`
	Accept *AcceptSpec `json:"accept,omitempty"`
	Events []Event     `json:"events,omitempty"`
}

// updateSource implements UpdateSource. A pause rejects the command only if it accepts a spec, so that the results of
// fetches are still recorded.
func (r *Record) updateSource(at time.Time, by string, cmd UpdateSource) error {
	if cmd.Source.Version != r.Source.Version {
		return fmt.Errorf("%w: the state of the source has version %d, not %d", ErrStale, r.Source.Version, cmd.Source.Version)
	}
	if cmd.Accept != nil {
		if err := r.Admit(ToChange); err != nil {
			return err
		}
		if err := r.acceptSpec(at, by, *cmd.Accept); err != nil {
			return err
		}
	}
	r.Source = cmd.Source
	r.Source.Version++
	for _, e := range cmd.Events {
		r.addEvent(at, e)
	}
	return nil
}

// overrideSource records that the current revision did not come from the source. The argument before is the spec that
// the revision replaced.
func (r *Record) overrideSource(at time.Time, by string, before *spec.Cluster) {
	hadSource := before != nil && before.Source != nil
	hasSource := r.Spec.Source != nil
	// There is nothing to override. Adding or removing the source block resets the state of the source.
	if !hadSource || !hasSource {
		if hadSource || hasSource {
			r.Source = Source{Version: r.Source.Version + 1}
		}
		if hadSource {
			r.addEvent(at, Event{
				Kind: EventSource, Severity: Warning,
				Message: "the cluster no longer follows a Git source", Reason: "removed by " + by,
			})
		}
		return
	}
	s := &r.Source
	s.Version++
	// The effects of the head commit were computed, and approved, relative to the replaced spec.
	s.SetUnapproved(nil)
	s.Approval = nil
	s.Override = nil
	// The stored content belongs to the previous allowed_signers setting.
	if before.Source.AllowedSigners != r.Spec.Source.AllowedSigners {
		s.Signers = ""
	}
	if r.Spec.Digest() == s.Digest && s.HeadDigest == s.Digest {
		return // the spec matches the source again
	}
	s.Override = &Override{By: by, At: at, Revision: r.Revision, HeadDigest: s.HeadDigest}
	r.addEvent(at, Event{
		Kind: EventSource, Severity: Warning, Message: fmt.Sprintf("revision %d overrides the Git source", r.Revision),
		Reason: "applied by " + by + "; it lasts until ramctrl source resume or the next commit that changes the spec",
	})
}

// redacted returns the state without the digests of specs, which depend on sensitive values.
func (s Source) redacted() Source {
	s.Digest = ""
	s.HeadDigest = ""
	s.Failed = edited(s.Failed, func(f *FailedCommit) { f.Digest = "" })
	s.Override = edited(s.Override, func(o *Override) { o.HeadDigest = "" })
	return s
}
