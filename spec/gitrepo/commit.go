package gitrepo

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"
)

// Commit is the metadata of one commit. Author and Subject contain printable characters only.
type Commit struct {
	ID string // the full object name in hexadecimal
	// Parent is the ID of the first parent; empty for a root commit.
	Parent  string
	Author  string // "Name <address>"
	Subject string
	Time    time.Time // the committer date, in UTC
}

// Resolve returns the commit that a revision names: an object name, a branch, a tag, or an expression such as HEAD~1.
// The error wraps ErrNotFound if there is none.
//
// See https://git-scm.com/docs/gitrevisions.
func (r *Repo) Resolve(ctx context.Context, revision string) (Commit, error) {
	id, err := r.commitID(ctx, revision)
	if err != nil {
		return Commit{}, err
	}
	commits, err := r.log(ctx, "--max-count=1", id)
	if err != nil {
		return Commit{}, err
	}
	return commits[0], nil
}

func (r *Repo) commitID(ctx context.Context, revision string) (string, error) {
	out, err := r.git(ctx, "rev-parse", "--verify", "--quiet", "--end-of-options", revision+"^{commit}")
	// rev-parse also accepts an exclusion such as ^main, and prints it with the caret.
	if exitedWith(err, 1) || strings.HasPrefix(out, "^") {
		return "", fmt.Errorf("commit %q: %w", revision, ErrNotFound)
	}
	return strings.TrimSpace(out), err
}

// IsAncestor reports whether the commit ancestor is head or one of its ancestors. Both are commit IDs. The error wraps
// ErrNotFound if the repository lacks ancestor. A Mirror has the complete history of each commit, so for a Mirror,
// ErrNotFound implies that the commit is not an ancestor of head.
func (r *Repo) IsAncestor(ctx context.Context, ancestor, head string) (bool, error) {
	_, err := r.git(ctx, "merge-base", "--is-ancestor", "--end-of-options", ancestor, head)
	// Exit code 1 means that it is not an ancestor; errors have other codes.
	if err == nil || exitedWith(err, 1) {
		return err == nil, nil
	}
	if _, missing := r.commitID(ctx, ancestor); missing != nil {
		return false, missing
	}
	return false, err
}

// FirstParents returns the commits on the first-parent chain of head that are not reachable from base, oldest first.
// Both are commit IDs. If base was merged into the chain, the Parent of the first result is not base.
func (r *Repo) FirstParents(ctx context.Context, base, head string) ([]Commit, error) {
	commits, err := r.log(ctx, "--first-parent", "--end-of-options", head, "^"+base)
	slices.Reverse(commits)
	return commits, err
}

// log returns the commits that git log selects with args, in its order.
func (r *Repo) log(ctx context.Context, args ...string) ([]Commit, error) {
	const format = "--format=%H%x00%P%x00%ct%x00%an <%ae>%x00%s"
	out, err := r.git(ctx, slices.Concat([]string{"log", "--no-show-signature", format}, args, []string{"--"})...)
	if err != nil {
		return nil, err
	}
	var commits []Commit
	for line := range strings.Lines(out) {
		fields := strings.SplitN(strings.TrimSuffix(line, "\n"), "\x00", 5)
		if len(fields) != 5 {
			return nil, fmt.Errorf("unexpected output of git log: %q", Printable(line))
		}
		parent, _, _ := strings.Cut(fields[1], " ")
		seconds, _ := strconv.ParseUint(fields[2], 10, 36) // clamped to years that RFC 3339 can represent
		commits = append(commits, Commit{
			ID: fields[0], Parent: parent, Time: time.Unix(int64(seconds), 0).UTC(),
			Author: Printable(fields[3]), Subject: Printable(fields[4]),
		})
	}
	return commits, nil
}

// ReadFile returns the content of a regular file in a commit. The path is relative to the top of the repository. The
// error wraps ErrNotFound if the commit has no regular file there.
func (r *Repo) ReadFile(ctx context.Context, commit, path string) ([]byte, error) {
	entries, err := r.listTree(ctx, "--end-of-options", commit, path)
	if err != nil {
		return nil, err
	}
	if len(entries) != 1 || entries[0].path != path || entries[0].link {
		return nil, fmt.Errorf("file %s: %w", path, ErrNotFound)
	}
	out, err := r.git(ctx, "cat-file", "blob", entries[0].id)
	return []byte(out), err
}
