package gitsource

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path"
	"path/filepath"
	"time"

	"github.com/ramhq/ram/pg/base/sysuser"
	"github.com/ramhq/ram/reconcile/source/gitsync"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
	"github.com/ramhq/ram/spec/gitrepo"
	"github.com/ramhq/ram/spec/hostfile"
	"github.com/ramhq/ram/spec/specfile"
)

const (
	// inspectTimeout limits the verification and evaluation of a fetched commit.
	inspectTimeout = 5 * time.Minute
	// maxSignersBytes limits the allowed_signers file, which is stored in the cluster state.
	maxSignersBytes = 256 << 10
)

// Reader reads specs from Git on this host.
type Reader struct {
	// Dir is the directory of the mirror.
	Dir string
	// Host restricts the credential files that a source block may name.
	Host hostfile.Host
	// Options are the variables and the evaluator. The paths in them are ignored.
	Options specfile.Options
}

// invalidError is a defect of a commit, as opposed to a failure of this host or of the remote.
type invalidError struct{ error }

func invalidf(format string, args ...any) error { return invalidError{fmt.Errorf(format, args...)} }

// isUnreachable reports whether an error of Reader.read may be transient.
func isUnreachable(err error) bool {
	return !errors.Is(err, gitrepo.ErrNotFound) && !errors.Is(err, gitrepo.ErrTooLarge)
}

// Check returns an error if this host lacks git or a file that a source block names. It fetches nothing.
func (r Reader) Check(s spec.Source) error {
	if _, err := exec.LookPath("git"); err != nil {
		return errors.New("git is not installed on this host; install it")
	}
	if _, err := r.remote(s); err != nil || s.WebhookSecretFile == "" {
		return err
	}
	_, err := r.Host.ReadKeyFile(s.WebhookSecretFile)
	return err
}

// remote reads the credentials of a source. They are read for every fetch, so that they can be rotated.
func (r Reader) remote(s spec.Source) (gitrepo.Remote, error) {
	var failed error
	read := func(name string, read func(string) ([]byte, error)) []byte {
		if name == "" {
			return nil
		}
		content, err := read(name)
		failed = cmp.Or(failed, err)
		return content
	}
	remote := gitrepo.Remote{
		URL: s.URL, Branch: s.Branch, Tags: s.Tag, Timeout: s.Timeout.Std(),
		SSHKey: read(s.SSHKeyFile, r.Host.ReadKeyFile), KnownHosts: read(s.KnownHostsFile, r.Host.ReadPublicFile),
		CA: read(s.CAFile, r.Host.ReadPublicFile),
		Token: read(s.TokenFile, func(name string) ([]byte, error) {
			token, err := r.Host.ReadToken(name)
			return []byte(token), err
		}),
	}
	return remote, failed
}

func (r Reader) fetch(ctx context.Context, s spec.Source) (*gitrepo.Mirror, state.Commit, error) {
	remote, err := r.remote(s)
	if err != nil {
		return nil, state.Commit{}, err
	}
	mirror, err := gitrepo.OpenMirror(r.Dir)
	if err != nil {
		return nil, state.Commit{}, err
	}
	head, tag, err := mirror.Fetch(ctx, remote)
	if errors.Is(err, gitrepo.ErrNotFound) {
		err = fmt.Errorf("%w in %s; push it, or correct the source block with ramctrl apply", err, s.URL)
	}
	return mirror, state.Commit{ID: head.ID, Author: head.Author, Subject: head.Subject, Tag: tag}, err
}

// temporary returns a Reader with a new mirror, and the function that deletes it.
func (r Reader) temporary() (Reader, func(), error) {
	tmp, err := os.MkdirTemp("", "ramd-git")
	r.Dir = filepath.Join(tmp, "git")
	return r, func() { _ = sysuser.RemoveAll(tmp) }, err
}

// tryNext fetches and inspects the source that an accepted candidate would make the cluster follow. It returns an error
// unless the cluster could continue from there, because no commit can repair a source that is not fetched.
func (r Reader) tryNext(ctx context.Context, c gitsync.Candidate) error {
	r, remove, err := r.temporary()
	if err != nil {
		return err
	}
	defer remove()
	next := *c.Spec.Source
	// Read the new source as if c were already applied, without an earlier result to reuse.
	head, err := r.read(ctx, next, state.Source{Applied: c.Commit, Signers: c.Signers}, gitsync.Candidate{})
	switch {
	case err != nil:
		return newSourceError(next, err)
	case head.Invalid != "":
		err = errors.New(head.Invalid)
	default:
		err = gitsync.CheckSpec(c.Spec.Name, head.Spec)
	}
	if err == nil && !head.Spec.Source.SameFetch(next) {
		err = errors.New("its source block has another url, ref or credential file; push the new block there first")
	}
	if err != nil {
		return fmt.Errorf("commit %s of the new source (%s) cannot be applied: %w", head.Commit.Short(), next.Ref(), err)
	}
	return nil
}

// TryFetch returns an error if this host cannot fetch a source. It uses a temporary mirror.
func (l *Loop) TryFetch(ctx context.Context, s spec.Source) error {
	r, remove, err := l.cfg.Reader.temporary()
	if err != nil {
		return err
	}
	defer remove()
	if _, _, err := r.fetch(ctx, s); err != nil {
		return newSourceError(s, err)
	}
	return nil
}

// newSourceError explains the failed fetch of a source that has not been accepted.
func newSourceError(s spec.Source, err error) error {
	if errors.Is(err, gitrepo.ErrNotFound) {
		return fmt.Errorf("the new source was not found: %s of %s; push it, or correct the source block", s.Ref(), s.URL)
	}
	return fmt.Errorf("the new source cannot be fetched: %w; correct the source block, or retry later", err)
}

// First returns the spec at the head of a source, from which a starting ramd determines its node and the other members.
// It uses a temporary mirror instead of Dir, and verifies no signature: the leader does that before it applies a
// commit. It returns an error if the fetch fails, or the spec is invalid or has no source block.
func (r Reader) First(ctx context.Context, s spec.Source) (specfile.Loaded, error) {
	r, remove, err := r.temporary()
	if err != nil {
		return specfile.Loaded{}, err
	}
	defer remove()
	mirror, head, err := r.fetch(ctx, s)
	if err != nil {
		return specfile.Loaded{}, fmt.Errorf("fetch %s: %w", s.URL, err)
	}
	loaded, err := r.evaluate(ctx, mirror, head.ID, s)
	if err != nil {
		return loaded, fmt.Errorf("commit %s of %s: %w", head.Short(), s.URL, err)
	}
	if loaded.Spec.Source == nil {
		return loaded, fmt.Errorf(`commit %s of %s: the spec has no source block; add source "git" with url = %q and `+
			"path = %q to the cluster", head.Short(), s.URL, s.URL, s.Path)
	}
	return loaded, nil
}

// read fetches the head of a source and inspects it. It returns previous instead if that result is still valid for the
// head. Defects of the commit are returned in the candidate, not as an error.
func (r Reader) read(ctx context.Context, s spec.Source, from state.Source, previous gitsync.Candidate) (gitsync.Candidate, error) {
	mirror, head, err := r.fetch(ctx, s)
	if err != nil {
		return gitsync.Candidate{}, err
	}
	// A candidate's base is the applied commit against which its ancestry and signatures were checked.
	baseIsCurrent := previous.Base == from.Applied.ID || head.ID == from.Applied.ID
	// An invalid commit is inspected again: the evaluator may have hit its time limit on a busy host.
	if previous.Invalid == "" && previous.Commit.ID == head.ID && baseIsCurrent {
		return previous, nil
	}
	ctx, cancel := context.WithTimeoutCause(ctx, inspectTimeout,
		fmt.Errorf("the inspection did not finish within %s", spec.Duration(inspectTimeout)))
	defer cancel()
	c := gitsync.Candidate{Commit: head, Base: from.Applied.ID}
	err = r.inspect(ctx, mirror, s, from, &c)
	if invalid, ok := errors.AsType[invalidError](err); ok && ctx.Err() == nil {
		return gitsync.Candidate{Commit: head, Base: c.Base, Rewritten: c.Rewritten, Invalid: gitrepo.Printable(invalid.Error())}, nil
	}
	if err != nil {
		return gitsync.Candidate{}, fmt.Errorf("inspect commit %s: %w", head.Short(), err)
	}
	return c, nil
}

// inspect fills in a candidate. If signatures are required, it evaluates the commit only after verifying them.
func (r Reader) inspect(ctx context.Context, mirror *gitrepo.Mirror, s spec.Source, from state.Source, c *gitsync.Candidate) error {
	if c.Base != "" {
		// The base is the applied commit. If the mirror lacks it, as after a force-push, the history was rewritten.
		descends, err := mirror.IsAncestor(ctx, c.Base, c.Commit.ID)
		if err != nil && !errors.Is(err, gitrepo.ErrNotFound) {
			return err
		}
		c.Rewritten = !descends
	}
	if err := verify(ctx, mirror, s.AllowedSigners, from.Signers, c); err != nil {
		return err
	}
	loaded, err := r.evaluate(ctx, mirror, c.Commit.ID, s)
	if err != nil {
		return err
	}
	c.Spec = loaded.Spec
	c.Text = loaded.Text()
	c.Inputs = state.Inputs(loaded.Inputs)
	c.Positions = loaded.Positions
	// The commit's own signers file is stored with it, to verify the commits that follow.
	next := loaded.Spec.Source
	if next == nil || next.AllowedSigners == "" {
		return nil
	}
	c.Signers, err = readSigners(ctx, mirror, c.Commit.ID, next.AllowedSigners)
	if err != nil {
		return err
	}
	if c.Base == "" && s.AllowedSigners == "" { // the first commit of a new cluster is checked against its own signers
		return verify(ctx, mirror, next.AllowedSigners, c.Signers, c)
	}
	return nil
}

// verify checks the signatures of the first-parent commits after the candidate's base, and sets the candidate's signer.
// Each commit is checked against the signers file of the preceding commit. signers is the content of the base's signers
// file, or "" if the cluster state does not have it.
//
// Only the signers files of the base and its descendants count, so a merge or a force-push cannot restore an older
// file. Without a base, the head is checked against its own file. After a force-push only the head is checked, because
// a new leader cannot determine where the histories diverge; the commit needs approval in any case.
func verify(ctx context.Context, mirror *gitrepo.Mirror, file, signers string, c *gitsync.Candidate) (err error) {
	if file == "" {
		return nil
	}
	chain := []gitrepo.Commit{{ID: c.Commit.ID}}
	if c.Base != "" && !c.Rewritten {
		if chain, err = mirror.FirstParents(ctx, c.Base, c.Commit.ID); err != nil {
			return err
		}
	}
	before := cmp.Or(c.Base, c.Commit.ID)
	for i, commit := range chain {
		if signers == "" {
			if signers, err = readSigners(ctx, mirror, before, file); err != nil {
				return err
			}
		}
		c.Commit.Signer, err = mirror.Verify(ctx, commit.ID, []byte(signers))
		if errors.Is(err, gitrepo.ErrBadSignature) {
			return invalidf("commit %s has %w; replace it with a commit that is signed by a key in %s of commit %s",
				state.ShortID(commit.ID), err, file, state.ShortID(before))
		}
		if err != nil {
			return err
		}
		// A merge can put commits on the chain that do not descend from the base. Their signers files are not adopted.
		descends := commit.Parent == before || i == len(chain)-1
		if !descends {
			if descends, err = mirror.IsAncestor(ctx, c.Base, commit.ID); err != nil {
				return err
			}
		}
		if descends {
			before, signers = commit.ID, ""
		}
	}
	return nil
}

func readSigners(ctx context.Context, mirror *gitrepo.Mirror, commit, file string) (string, error) {
	content, err := mirror.ReadFile(ctx, commit, path.Clean(file))
	switch {
	case errors.Is(err, gitrepo.ErrNotFound), err == nil && len(content) == 0:
		return "", invalidf("the allowed_signers file %s is missing or empty in commit %s", file, state.ShortID(commit))
	case errors.Is(err, gitrepo.ErrTooLarge), len(content) > maxSignersBytes:
		return "", invalidf("the allowed_signers file %s has more than %d kB", file, maxSignersBytes>>10)
	}
	return string(content), err
}

// evaluate returns the spec of a commit.
func (r Reader) evaluate(ctx context.Context, mirror *gitrepo.Mirror, commit string, s spec.Source) (specfile.Loaded, error) {
	dir, err := mirror.TempDir()
	if err != nil {
		return specfile.Loaded{}, err
	}
	defer sysuser.RemoveAll(dir)
	if err := mirror.Export(ctx, commit, dir); errors.Is(err, gitrepo.ErrTooLarge) {
		return specfile.Loaded{}, invalidError{err}
	} else if err != nil {
		return specfile.Loaded{}, err
	}
	opts := r.Options
	// The source block names the variable files, which are in the commit.
	opts.VarFiles, opts.LookupEnv = nil, nil
	loaded, err := specfile.LoadCommit(ctx, dir, s, opts)
	if err != nil {
		return loaded, invalidError{err}
	}
	return loaded, nil
}

// Ancestry locates a commit, given by its ID or a prefix, relative to the applied commit and the head. A commit that this
// leader has not fetched is an ancestor of neither.
func (l *Loop) Ancestry(ctx context.Context, s state.Source, commit string) gitsync.Ancestry {
	if gitsync.HasPrefix(s.Applied.ID, commit) {
		return gitsync.Ancestry{OfApplied: true, OfHead: true}
	}
	if gitsync.HasPrefix(s.Head.ID, commit) {
		return gitsync.Ancestry{OfHead: true}
	}
	repo, err := gitrepo.ReadMirror(l.cfg.Reader.Dir)
	if err != nil {
		return gitsync.Ancestry{}
	}
	found, err := repo.Resolve(ctx, commit)
	if err != nil || !gitsync.HasPrefix(found.ID, commit) { // a tag can have a hexadecimal name
		return gitsync.Ancestry{}
	}
	var in gitsync.Ancestry
	in.OfApplied, _ = repo.IsAncestor(ctx, found.ID, s.Applied.ID)
	in.OfHead, _ = repo.IsAncestor(ctx, found.ID, s.Head.ID)
	return in
}
