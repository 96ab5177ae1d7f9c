package blocks

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"

	"github.com/rs/zerolog"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/backup"
)

// DefaultPackSize is the default for Options.PackSize.
const DefaultPackSize = 128 * pg.MB

// MaxSize is the size of the largest database whose packs fit in a backup.PackList, with room for those
// that incremental backups leave partly used.
const MaxSize = 64 << 10 * pg.GB

// Options configures Begin.
type Options struct {
	// ID is the new backup's identifier.
	ID string
	// Parent is the backup whose blocks are reused, or nil for a full backup. Without Source.Unchanged, any backup is a
	// valid parent.
	Parent *backup.Entry
	// PackSize is the uncompressed size of a pack. Zero means DefaultPackSize. A backup with very many packs uses up to
	// eight times this size.
	PackSize pg.Bytes
	// ScratchDir is the directory for temporary files of 0.3 % of the parent's size, up to about 1 GB, and 16 bytes
	// for each of its extents. If it is empty, os.TempDir is used.
	ScratchDir string
	Logger     zerolog.Logger

	// maxLoaded replaces maxLoadedBlocks for the parent, unless it is zero. Tests set it.
	maxLoaded int64
}

// Writer stores one backup. Call Begin, the Add methods, Finish and Publish in that order, and always call Close. After
// an error, only Close may be called. Only Store and StoreAll are safe for concurrent use.
type Writer struct {
	ctx        context.Context // passed to Begin
	repository *backup.Repository
	options    Options

	parent     *parent // nil for a full backup
	compaction *compaction
	trustLSNs  bool
	leftovers  leftovers

	packs     *packWriter
	used      []*packRef // in the order of their numbers
	mapObject *backup.Writer
	mapLines  *json.Encoder
	mapStored backup.Stored
	size      int64 // bytes of all files
	stored    int64 // blocks of all files that are not zeros
	changed   int64 // blocks of the parent that were replaced
	written   *Backup
}

// Begin claims the backup's ID, protects the parent's packs from deletion, and reads the parent's map and digests. It
// also finds the blocks that interrupted backups have stored. A parent that cannot be used is logged and ignored. Begin
// returns backup.ErrExists if the ID is in use. Canceling ctx cancels the backup.
func Begin(ctx context.Context, r *backup.Repository, o Options) (*Writer, error) {
	if o.PackSize <= 0 {
		o.PackSize = DefaultPackSize
	}
	r = r.Strict() // the new backup's HMAC would authenticate any forged object that it reused
	w := &Writer{ctx: ctx, repository: r, options: o, packs: newPackWriter(ctx, r, o)}
	if err := w.begin(); err != nil {
		w.Close()
		return nil, err
	}
	return w, nil
}

// begin implements Begin. If the parent turns out to be unusable, dropParent sets w.parent to nil.
func (w *Writer) begin() (err error) {
	ctx := w.ctx
	r := w.repository
	o := w.options
	if o.Parent != nil {
		w.parent, err = openParent(ctx, r, *o.Parent, o.ScratchDir)
		if w.dropParent(err) != nil {
			return err
		}
	}
	parentID, parentPacks := "", []backup.Pack(nil)
	if w.parent != nil {
		w.parent.limit = cmp.Or(o.maxLoaded, w.parent.limit)
		parentID, parentPacks = w.parent.id, w.parent.packs
		w.packs.inherited = len(parentPacks)
	}
	pinned, err := r.BeginBackup(ctx, o.ID, parentID, parentPacks)
	if err != nil {
		return err
	}
	// The parent is gone, and its deletion may have missed the pin, so its packs may be deleted at any time.
	if w.parent != nil && !pinned.Parent {
		_ = w.dropParent(fmt.Errorf("%w: it was deleted", backup.ErrDamaged))
	}
	// The listing of all packs is needed only if some may be reused.
	var inventory backup.Inventory
	if w.parent != nil || len(pinned.Interrupted) > 0 {
		if inventory, err = r.Inventory(ctx); err != nil {
			return err
		}
	}
	if w.parent != nil {
		w.compaction, err = w.parent.load(ctx, inventory)
		if w.dropParent(err) != nil {
			return err
		}
	}
	if w.parent != nil && slices.Contains(w.parent.refs, nil) {
		o.Logger.Warn().Str("parent", parentID).
			Msg("the previous backup has missing or damaged packs; storing their blocks again")
	}
	if err := w.leftovers.load(ctx, r, inventory, pinned.Interrupted, o.ScratchDir); err != nil {
		return err
	}
	w.packs.inherited += len(w.leftovers.packs.packs)
	w.mapObject, err = r.Create(ctx, backup.MapName(o.ID), backup.CreateOptions{})
	if err != nil {
		return fmt.Errorf("begin the map: %w", err)
	}
	w.mapLines = json.NewEncoder(w.mapObject)
	return nil
}

// dropParent discards the parent and returns nil if err shows that the parent is unusable. Otherwise it returns err.
func (w *Writer) dropParent(err error) error {
	if !unusable(err) {
		return err
	}
	w.options.Logger.Warn().Err(err).Str("parent", w.options.Parent.ID).
		Msg("the previous backup cannot be reused; taking a full backup")
	if w.parent != nil {
		w.parent.Close()
	}
	w.parent = nil
	return nil
}

// Parent returns the parent, which is valid until Close. It returns nil if there is none, or if the parent has format
// 1, has another key or compression method, is unreadable or was deleted.
func (w *Writer) Parent() *Backup {
	if w.parent == nil {
		return nil
	}
	return w.parent.Backup
}

// TrustPageLSNs lets Store reuse the parent's copy of a page of a main fork if both copies have the same LSN, even if
// their bytes differ, as they do between a primary and its standby. The caller must have established that:
//
//   - the parent's timeline up to its StopLSN is part of the source's history,
//   - the new backup starts at or after that position,
//   - both backups have data checksums, and pages of Size bytes.
//
// DESIGN.md explains why that is safe.
func (w *Writer) TrustPageLSNs() { w.trustLSNs = w.parent != nil }

// AddDir adds a directory. It returns an error if path is not valid as File.Path, or if the map cannot be written.
func (w *Writer) AddDir(path string) error {
	if err := checkFile(path, 0); err != nil {
		return err
	}
	return w.mapLines.Encode(encodeFile(File{Path: path, Dir: true}))
}

// number returns the position of a pack in the backup's list of packs. It adds the pack to the list on first use.
func (w *Writer) number(pack *packRef) uint32 {
	if pack.number == 0 {
		w.used = append(w.used, pack)
		pack.number = uint32(len(w.used))
	}
	return pack.number - 1
}

// Finish makes the packs and the map durable, and returns an error if an upload has failed. The backup is not visible
// until Publish.
func (w *Writer) Finish() (err error) {
	if err := w.packs.wait(); err != nil {
		return err
	}
	w.mapStored, err = w.mapObject.Commit()
	if err != nil {
		return fmt.Errorf("write the map: %w", err)
	}
	// The next backup plans from these figures which unchanged blocks it stores again.
	list := backup.PackList{Compaction: backup.Compaction{Blocks: w.stored}}
	if w.parent != nil {
		list.Compaction.Cursor = w.compaction.cursor
		list.Compaction.Changed = [2]int64{w.changed, w.parent.list.Compaction.Changed[0]}
	}
	for _, ref := range w.used {
		list.Packs = append(list.Packs, ref.Pack)
	}
	w.written = newBackup(w.repository, w.options.ID, list)
	w.written.ScratchDir = w.options.ScratchDir
	return w.repository.SavePacks(w.ctx, w.options.ID, list)
}

// Backup returns the backup that Finish has stored. It is valid until Close.
func (w *Writer) Backup() *Backup { return w.written }

// Publish makes the backup visible; call it after Finish. It returns e with the ID, parent, sizes, encoding and map
// filled in. The method becomes backup.MethodFull if there is no parent, and otherwise defaults to backup.MethodPages.
// Publish returns an error if one of the backup's objects is missing or damaged, or if another job has deleted the
// backup as incomplete.
func (w *Writer) Publish(e backup.Entry) (backup.Entry, error) {
	e = w.complete(e)
	if err := w.checkStored(); err != nil {
		return backup.Entry{}, err
	}
	err := w.repository.Publish(w.ctx, e)
	if errors.Is(err, backup.ErrExists) {
		// The response to an earlier attempt may have been lost.
		if published, readErr := w.repository.Backup(w.ctx, e.ID); readErr == nil && published.Map == e.Map {
			err = nil
		}
	}
	if err != nil {
		return backup.Entry{}, err
	}
	// DeleteIncomplete first removes the pin, the record that protects a running backup's packs, and then checks for
	// the catalog entry. If the pin still exists now, any such deletion will find the entry and keep the backup.
	// Likewise, a verification first marks a damaged pack, and then looks for the entries that use it.
	if err := w.checkStored(); err != nil {
		if errors.Is(err, backup.ErrNotFound) || errors.Is(err, errChanged) {
			err = errors.Join(err, w.repository.DeleteBackup(context.WithoutCancel(w.ctx), e.ID))
		}
		return backup.Entry{}, err
	}
	return e, nil
}

// complete fills in the fields that Publish documents. Stored counts all packs that the backup uses, and Added only
// those that it has not inherited from the parent.
func (w *Writer) complete(e backup.Entry) backup.Entry {
	e.ID = w.options.ID
	e.Size = w.size
	e.Map = w.mapStored
	e.PackCount = len(w.used)
	e.Compression = w.repository.Compression()
	e.Encrypted = len(w.repository.KeyFingerprints()) > 0
	e.Stored = e.Map.Size
	e.Added = e.Map.Size
	for _, pack := range w.used {
		size := pack.Data.Size + pack.Index.Size
		e.Stored += size
		if pack.inherited == 0 {
			e.Added += size
		}
	}
	if w.parent == nil {
		e.Parent, e.Method = "", backup.MethodFull
	} else {
		e.Parent, e.Method = w.parent.id, cmp.Or(e.Method, backup.MethodPages)
	}
	return e
}

var errChanged = errors.New("was stored and has disappeared from the repository, or was changed; take another backup")

// checkStored returns an error if an object is missing, has the wrong size or was found to be damaged meanwhile. That
// happens if the repository's file system was temporarily unmounted, or if another node considered this one dead and
// deleted the incomplete backup.
func (w *Writer) checkStored() error {
	inventory, err := w.repository.Inventory(w.ctx)
	if err != nil {
		return err
	}
	for _, ref := range w.used {
		if !inventory.Intact(ref.Pack) {
			return fmt.Errorf("object %s %w", ref.Data.Object, errChanged)
		}
	}
	object, err := w.repository.Stat(w.ctx, backup.MapName(w.options.ID))
	wrongSize := err == nil && object.Size != w.mapStored.Size
	if errors.Is(err, backup.ErrNotFound) || wrongSize {
		return fmt.Errorf("object %s %w", w.mapStored.Object, errChanged)
	}
	if err != nil {
		return err
	}
	return w.checkPinned()
}

func (w *Writer) checkPinned() error {
	err := w.repository.CheckPinned(w.ctx, w.options.ID)
	if errors.Is(err, backup.ErrNotFound) {
		return fmt.Errorf("another job deleted the backup as incomplete: %w; take another backup", err)
	}
	return err
}

// Close stops all uploads and removes the temporary files. A backup that was not published remains in the repository as
// incomplete, and the next backup reuses its packs.
func (w *Writer) Close() {
	w.packs.abort()
	if w.mapObject != nil {
		w.mapObject.Abort()
	}
	if w.parent != nil {
		w.parent.Close()
	}
	if w.written != nil {
		w.written.Close()
	}
	if w.leftovers.packs != nil {
		w.leftovers.packs.Close()
	}
}
