package gitrepo

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
)

// ErrTooLarge is returned if a repository or a tree exceeds a size limit.
var ErrTooLarge = errors.New("the repository is too large")

// Limits of Export.
const (
	maxTreeFiles = 100_000
	maxTreeBytes = 256 << 20
	maxLinkBytes = 4096
)

// treeEntry is a regular file or a symbolic link in a tree.
type treeEntry struct {
	id, path string
	size     int64
	link     bool
}

// listTree runs git ls-tree. It omits directories, submodules, and paths that Git itself would not check out.
func (r *Repo) listTree(ctx context.Context, args ...string) ([]treeEntry, error) {
	out, err := r.git(ctx, append([]string{"--literal-pathspecs", "ls-tree", "-z", "--long", "--full-tree"}, args...)...)
	if err != nil {
		return nil, err
	}
	var entries []treeEntry
	for line := range strings.SplitSeq(out, "\x00") {
		header, name, _ := strings.Cut(line, "\t")
		fields := strings.Fields(header) // mode, type, object name, size
		isBlob := len(fields) == 4 && fields[1] == "blob"
		staysInTree := filepath.IsLocal(name) && path.Clean(name) == name
		inGitDir := slices.Contains(strings.Split(strings.ToLower(name), "/"), ".git")
		if !isBlob || !staysInTree || inGitDir {
			continue
		}
		size, err := strconv.ParseInt(fields[3], 10, 64)
		if err != nil {
			return nil, fmt.Errorf("the object of %s is missing from the repository", Printable(name))
		}
		entries = append(entries, treeEntry{id: fields[2], path: name, size: size, link: fields[0] == "120000"})
	}
	return entries, nil
}

// Export writes the tree of a commit into dir, which must exist and be empty. Files get mode 0644 and their exact
// stored content. Submodules are omitted, and so are symbolic links that do not resolve within dir; no path in dir
// resolves to a file outside it. The error wraps ErrTooLarge for more than 100,000 files and directories, or 256 MB.
// After an error the caller must discard dir.
func (r *Repo) Export(ctx context.Context, commit, dir string) error {
	entries, err := r.listTree(ctx, "-r", "--end-of-options", commit)
	if err != nil {
		return err
	}
	if tooLarge(entries) {
		return fmt.Errorf("%w: a commit may have %d files and %d MB; keep the specs in a repository of their own",
			ErrTooLarge, maxTreeFiles, maxTreeBytes>>20)
	}
	root, err := os.OpenRoot(dir)
	if err != nil {
		return err
	}
	defer root.Close()
	if err := r.readBlobs(ctx, entries, func(e treeEntry, content io.Reader) error { return write(root, e, content) }); err != nil {
		return err
	}
	for _, e := range entries {
		// Links are checked only now that all their targets exist. root.Stat fails for one that dangles or leads
		// outside.
		if !e.link {
			continue
		}
		if _, err := root.Stat(e.path); err != nil {
			if err := root.Remove(e.path); err != nil && !errors.Is(err, os.ErrNotExist) {
				return err
			}
		}
	}
	return nil
}

// tooLarge reports whether entries exceed the limits of Export. Directories count as files, because they take space
// too.
func tooLarge(entries []treeEntry) bool {
	var total int64
	dirs := map[string]bool{}
	for _, e := range entries {
		for i := strings.LastIndexByte(e.path, '/'); i > 0 && !dirs[e.path[:i]]; i = strings.LastIndexByte(e.path[:i], '/') {
			if dirs[e.path[:i]] = true; len(entries)+len(dirs) > maxTreeFiles {
				return true
			}
		}
		// The cap prevents an overflow of the sum.
		total += min(e.size, maxTreeBytes+1)
	}
	return len(entries) > maxTreeFiles || total > maxTreeBytes
}

// readBlobs calls visit with the content of each entry, in order.
func (r *Repo) readBlobs(ctx context.Context, entries []treeEntry, visit func(treeEntry, io.Reader) error) error {
	var ids strings.Builder
	for _, e := range entries {
		ids.WriteString(e.id + "\n")
	}
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	cmd := r.command(ctx, "git", "cat-file", "--batch", "--buffer")
	cmd.Stdin = strings.NewReader(ids.String())
	stdout, err := cmd.StdoutPipe()
	if err != nil {
		return err
	}
	if err := cmd.Start(); err != nil {
		return commandError(ctx, cmd, err)
	}
	in := bufio.NewReader(stdout)
	for _, e := range entries {
		if err := readBlob(in, e, visit); err != nil {
			cancel(fmt.Errorf("export %s: %s", Printable(e.path), Printable(err.Error())))
			break
		}
	}
	if err := cmd.Wait(); err != nil || ctx.Err() != nil {
		return commandError(ctx, cmd, err)
	}
	return nil
}

// readBlob consumes one object of the output of git cat-file --batch: a header line, the content, and a newline.
func readBlob(in *bufio.Reader, e treeEntry, visit func(treeEntry, io.Reader) error) error {
	header, err := in.ReadString('\n')
	if err != nil {
		return err
	}
	if header != fmt.Sprintf("%s blob %d\n", e.id, e.size) {
		return fmt.Errorf("unexpected output of git cat-file: %q", header)
	}
	content := &io.LimitedReader{R: in, N: e.size}
	if err := visit(e, content); err != nil {
		return err
	}
	_, err = in.Discard(int(content.N) + 1)
	return err
}

// write creates the file or symbolic link of an entry. The content of a link is its target. The final Chmod overrides
// the umask.
func write(root *os.Root, e treeEntry, content io.Reader) error {
	if err := root.MkdirAll(path.Dir(e.path), 0o755); err != nil {
		return err
	}
	if e.link {
		target, err := io.ReadAll(io.LimitReader(content, maxLinkBytes))
		if err != nil {
			return err
		}
		return root.Symlink(string(target), e.path)
	}
	f, err := root.OpenFile(e.path, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o644)
	if err != nil {
		return err
	}
	_, err = io.Copy(f, content)
	return errors.Join(err, f.Chmod(0o644), f.Close())
}
