package upgrade

import (
	"archive/tar"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/klauspost/compress/s2"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/base/strictjson"
	"github.com/ramhq/ram/pg/instance/datadir"
)

// LinkOptions are the arguments of Link.
type LinkOptions struct {
	// To is the new version. Its settings are not used.
	To Target
	// SystemID is the identifier of the new system, or zero if it is not known yet.
	SystemID pg.SystemID
	// Open opens the bundle. The stream must end when ctx is done.
	Open func(ctx context.Context) (io.ReadCloser, error)
}

// ErrOtherCheckpoint is returned by Link if the standby did not stop at the primary's shutdown checkpoint. If such a
// standby were linked, it would replicate without any error but have wrong data, so it must be re-cloned.
var ErrOtherCheckpoint = errors.New("this standby did not stop at the last checkpoint of the old primary")

// Link upgrades the data directory of a standby after RecordStop. It reads no relation file. When it returns nil, the
// directory of the new version is in place and durable, with the configuration files of the old one. After an error or
// an interruption, the caller must call Revert.
func (h *Host) Link(ctx context.Context, o LinkOptions) error {
	return h.convert(ctx, o.To.Binaries.Major, func(r record, old pg.ControlData, marker *datadir.Marker) error {
		if err := h.forgetPrepared(); err != nil { // the node may have been the primary, on which Prepare runs
			return err
		}
		if err := h.dir.User.RemoveAll(h.newDir()); err != nil {
			return err
		}
		bundle, err := o.Open(ctx)
		if err != nil {
			return fmt.Errorf("fetch the bundle: %w", err)
		}
		defer bundle.Close()
		want := header{Attempt: r.Attempt, From: old.SystemID, Checkpoint: r.Checkpoint}
		if err := h.dir.User.Do(func() error { return h.unpack(bundle, want) }); err != nil {
			return err
		}
		// The new control file may need the pg_controldata of the new version.
		config := h.dir.Config
		config.Runner = h.programs(o.To)
		control, err := datadir.New(config).Control.ReadIn(ctx, h.newDir())
		if err != nil {
			return err
		}
		if o.SystemID != 0 && control.SystemID != o.SystemID {
			return datadir.WrongSystem("the bundle", control.SystemID, o.SystemID)
		}
		// Until its first start the directory has the primary's control file. LinkedAt identifies it as that of a
		// standby.
		marker.LinkedAt = control.Checkpoint
		return nil
	})
}

// unpacker builds a standby's new data directory.
type unpacker struct {
	old, root string
	flush     *flusher
	buf       []byte
	// dirs lists the directories in which files were created.
	dirs []string
	// files caches the names of the relation files in directories of the old data directory, by directory and relation.
	files map[string]map[string][]string
}

// unpack creates and flushes newDir, and saves the bundle for other standbys.
func (h *Host) unpack(bundle io.Reader, want header) error {
	saved, err := h.createBundle()
	if err != nil {
		return err
	}
	defer saved.Close()
	plain := s2.NewReader(io.TeeReader(bundle, saved))
	in := tar.NewReader(plain)
	if err := checkHeader(in, want); err != nil {
		return err
	}
	u := unpacker{
		old: h.dir.Path, root: h.newDir(), flush: newFlusher(), buf: make([]byte, 256<<10),
		files: map[string]map[string][]string{},
	}
	extractAll := func() error {
		if err := u.extract(in); err != nil {
			return err
		}
		// Read the rest, so that the saved bundle is complete.
		if _, err := io.Copy(io.Discard, plain); err != nil {
			return err
		}
		return u.flush.addPaths(append(u.dirs, saved.Name()))
	}
	if err := errors.Join(extractAll(), u.flush.Wait()); err != nil {
		return fmt.Errorf("unpack the bundle: %w", err)
	}
	return os.Rename(saved.Name(), h.work(bundleFile))
}

func checkHeader(in *tar.Reader, want header) error {
	have, err := readHeader(in)
	switch {
	case err != nil:
		return fmt.Errorf("read the header of the bundle: %w", err)
	case have.From != want.From:
		return datadir.WrongSystem("the source of the bundle", have.From, want.From)
	case have.Attempt != want.Attempt:
		return errors.New("the bundle belongs to another attempt to upgrade the cluster")
	case have.Checkpoint != want.Checkpoint:
		return fmt.Errorf("%w: it is at %s instead of %s", ErrOtherCheckpoint, want.Checkpoint, have.Checkpoint)
	}
	return nil
}

func readHeader(in *tar.Reader) (h header, err error) {
	if _, err := in.Next(); err != nil {
		return h, err
	}
	var text json.RawMessage
	if err := json.NewDecoder(in).Decode(&text); err != nil {
		return h, err
	}
	err = strictjson.DecodeFile(headerName, text, &h, "check the disk of the node that sent it")
	return h, err
}

func (u *unpacker) extract(in *tar.Reader) error {
	if err := u.makeDir("."); err != nil {
		return err
	}
	for last := ""; ; {
		entry, err := in.Next()
		switch {
		case errors.Is(err, io.EOF) && last == controlFile:
			return nil // a complete bundle ends with the control file
		case errors.Is(err, io.EOF):
			return io.ErrUnexpectedEOF
		case err != nil:
			return err
		case !filepath.IsLocal(entry.Name), entry.Linkname != "" && !filepath.IsLocal(entry.Linkname):
			return fmt.Errorf("entry %q is outside the data directory", entry.Name)
		case entry.Typeflag == tar.TypeDir:
			err = u.makeDir(entry.Name)
		case entry.Typeflag == tar.TypeSymlink:
			err = u.linkTablespace(entry.Name)
		case entry.Typeflag == tar.TypeLink:
			err = u.linkRelation(entry.Linkname, entry.Name)
		default:
			err = u.writeFile(entry.Name, in)
		}
		if err != nil {
			return err
		}
		last = entry.Name
	}
}

func (u *unpacker) makeDir(path string) error {
	u.dirs = append(u.dirs, filepath.Join(u.root, path))
	return os.Mkdir(filepath.Join(u.root, path), 0o700)
}

// linkTablespace gives a tablespace the location that it has on this host, which may differ from the primary's.
func (u *unpacker) linkTablespace(path string) error {
	location, err := filepath.EvalSymlinks(filepath.Join(u.old, path))
	if err != nil {
		return err
	}
	// An absolute target is kept as it is. A relative one would not be valid from the new directory.
	if target, _ := os.Readlink(filepath.Join(u.old, path)); filepath.IsAbs(target) {
		location = target
	}
	u.dirs = append(u.dirs, location)
	return os.Symlink(location, filepath.Join(u.root, path))
}

// linkRelation links all forks and segments of a relation that exist on the standby. Even at the same checkpoint, these
// files may differ from the primary's in size and in hint bits, and the free space map may exist on only one side.
func (u *unpacker) linkRelation(from, to string) error {
	dir, relation := filepath.Split(from)
	if u.files[dir] == nil {
		entries, err := os.ReadDir(filepath.Join(u.old, dir))
		if err != nil {
			return err
		}
		u.files[dir] = map[string][]string{}
		for _, entry := range entries {
			if match := relationFile.FindStringSubmatch(entry.Name()); match != nil {
				u.files[dir][match[1]] = append(u.files[dir][match[1]], entry.Name())
			}
		}
	}
	names := u.files[dir][relation]
	if slices.Contains(names, relation+"_init") {
		return nil // an unlogged relation has no data on a standby
	}
	if !slices.Contains(names, relation) {
		return fmt.Errorf("this standby lacks the file %s", from)
	}
	for _, name := range names {
		suffix := strings.TrimPrefix(name, relation)
		if err := os.Link(filepath.Join(u.old, from+suffix), filepath.Join(u.root, to+suffix)); err != nil {
			return err
		}
	}
	return nil
}

func (u *unpacker) writeFile(path string, content io.Reader) error {
	file, err := os.OpenFile(filepath.Join(u.root, path), os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return err
	}
	_, err = io.CopyBuffer(struct{ io.Writer }{file}, content, u.buf) // File.ReadFrom would allocate a buffer each time
	u.flush.add(file)
	return err
}
