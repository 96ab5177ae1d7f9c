package backup

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"path"
	"slices"
	"strings"

	"github.com/ramhq/ram/pg/backup/ident"
)

// Pack is an immutable set of blocks that any number of backups refer to. Package blocks defines its content.
type Pack struct {
	Data   Stored `json:"data"`
	Index  Stored `json:"index"`
	Blocks uint32 `json:"blocks"` // the number of blocks in Data
}

// The suffixes of a pack's objects, before the extensions of their encoding.
const (
	PackSuffix    = ".pack"
	IndexSuffix   = ".index"
	damagedSuffix = ".damaged"
)

// NewPackName returns a name for the n-th pack that a backup writes, without a suffix. The name has a random part, so
// it is never used twice. An attacker therefore cannot replace an authenticated object with an older object of the same
// name.
func NewPackName(id string, n int) string {
	return fmt.Sprintf("%s%s/%05d-%s", dataPrefix, id, n, strings.ToLower(rand.Text()[:8]))
}

// Name returns the pack's name, without a suffix.
func (p Pack) Name() string { return PackName(p.Data.Object) }

// PackName returns the name of the pack to which an object below data/ belongs, without a suffix.
func PackName(object string) string {
	dir, file := path.Split(object)
	file, _, _ = strings.Cut(file, ".")
	return dir + file
}

// writerOf returns the ID of the backup that wrote an object below data/.
func writerOf(object string) string {
	id, _, _ := strings.Cut(strings.TrimPrefix(object, dataPrefix), "/")
	return id
}

// check rejects a pack whose objects are not below data/. An attacker may have written the record that lists it.
func (p Pack) check() error {
	name := p.Name()
	validNames := validObject(p.Data.Object) == nil && validObject(p.Index.Object) == nil
	isPair := plainName(p.Data.Object) == name+PackSuffix && plainName(p.Index.Object) == name+IndexSuffix
	if !strings.HasPrefix(name, dataPrefix) || !validNames || !isPair {
		return fmt.Errorf("%q and %q are not the objects of a pack", p.Data.Object, p.Index.Object)
	}
	return nil
}

// PackList lists the packs to which a backup's map refers by position. It is never encrypted, so that deletion and
// verification need no key.
type PackList struct {
	Format int `json:"format"` // set when it is stored
	// Encoding is the value of Repository.Encoding with which all of the packs were written.
	Encoding   string     `json:"encoding"`
	Compaction Compaction `json:"compaction"`
	Packs      []Pack     `json:"packs"`
}

// Compaction is the state from which the next backup plans which blocks to store again. A restore does not need it.
type Compaction struct {
	Blocks int64 `json:"blocks"` // the number of nonzero blocks in the backup
	// Cursor is the position at which to continue, counting the blocks of all files in the order of the map.
	Cursor int64 `json:"cursor"`
	// Changed is the number of blocks that this backup replaced, followed by the number that its parent replaced.
	Changed [2]int64 `json:"changed"`
}

// Encoding identifies the compression method and the key of new objects, such as "zstd" or "lz4 0123456789abcdef". A
// backup shares only packs that have its own encoding. An old key is therefore no longer needed for packs once the last
// backup written with that key is deleted.
func (r *Repository) Encoding() string {
	if keys := r.KeyFingerprints(); len(keys) > 0 {
		return r.codec.name + " " + keys[0]
	}
	return r.codec.name
}

// Compression returns the compression method of new objects, as in Config.
func (r *Repository) Compression() string { return r.codec.name }

// SavePacks stores the list of a backup's packs, and sets its format and encoding.
func (r *Repository) SavePacks(ctx context.Context, id string, list PackList) error {
	list.Format, list.Encoding = formatVersion, r.Encoding()
	return r.writeRecord(ctx, backupObject(id, packsFile), false, list)
}

// Packs returns the list of a backup's packs. It returns ErrDamaged if the list is missing or invalid.
func (r *Repository) Packs(ctx context.Context, e Entry) (PackList, error) {
	if err := ident.ValidID(e.ID); err != nil {
		return PackList{}, err
	}
	var list PackList
	name := backupObject(e.ID, packsFile)
	switch err := r.readRecord(ctx, name, &list); {
	case errors.Is(err, ErrNotFound):
		return PackList{}, fmt.Errorf("%w: %w", ErrDamaged, err)
	case errors.Is(err, errNoMAC) && r.allowUnauthenticated:
		// readRecord has decoded the list despite the error.
	case err != nil:
		return PackList{}, err
	}
	// The map refers to packs by their position, so the list must be the one that the entry was published with.
	if len(list.Packs) != e.PackCount {
		return PackList{}, fmt.Errorf("object %s: %w: it lists %d packs instead of %d", name, ErrDamaged,
			len(list.Packs), e.PackCount)
	}
	for _, p := range list.Packs {
		if err := p.check(); err != nil {
			return PackList{}, fmt.Errorf("object %s: %w: %w", name, ErrDamaged, err)
		}
	}
	return list, nil
}

// BackupObjects returns the objects that hold a backup's content, including those that it shares with other backups.
// The JSON records in the backup's own directory are not included. The errors are those of Packs.
func (r *Repository) BackupObjects(ctx context.Context, e Entry) ([]Stored, error) {
	list, err := r.Packs(ctx, e)
	if err != nil {
		return nil, err
	}
	objects := []Stored{e.Map}
	for _, p := range list.Packs {
		objects = append(objects, p.Data, p.Index)
	}
	return objects, nil
}

// Inventory is a listing of the objects of all packs.
type Inventory struct {
	sizes map[string]int64 // by full name
}

// Inventory lists the objects of all packs.
func (r *Repository) Inventory(ctx context.Context) (Inventory, error) {
	objects, err := r.List(ctx, dataPrefix)
	sizes := make(map[string]int64, len(objects))
	for _, o := range objects {
		sizes[o.Stored] = o.Size
	}
	return Inventory{sizes}, err
}

// Complete reports whether both objects of a pack have their original size.
func (i Inventory) Complete(p Pack) bool {
	return i.sizes[p.Data.Object] == p.Data.Size && i.sizes[p.Index.Object] == p.Index.Size
}

// Intact reports whether a pack is complete and not marked as damaged.
func (i Inventory) Intact(p Pack) bool {
	_, marked := i.sizes[p.Name()+damagedSuffix]
	return !marked && i.Complete(p)
}

// IndexesOf returns the sorted full names of the pack indexes that a backup wrote.
func (i Inventory) IndexesOf(id string) []string {
	var names []string
	for object := range i.sizes {
		if writerOf(object) == id && strings.HasSuffix(plainName(object), IndexSuffix) {
			names = append(names, object)
		}
	}
	slices.Sort(names)
	return names
}

// MarkDamaged records that an object of a pack is damaged or missing, so that no new backup refers to the pack. Only
// the existence of the mark matters. The mark needs no authentication, because a forged mark merely causes blocks to be
// stored again. MarkDamaged does nothing for an object that does not belong to a pack.
func (r *Repository) MarkDamaged(ctx context.Context, object string, cause error) error {
	if !strings.HasPrefix(object, dataPrefix) || validObject(object) != nil {
		return nil
	}
	mark := struct {
		Format int    `json:"format"`
		Error  string `json:"error"`
	}{formatVersion, cause.Error()}
	return r.writeRecord(ctx, PackName(object)+damagedSuffix, false, mark)
}

// Use names a backup, and some objects that it needs.
type Use struct {
	ID      string
	Objects []string // full names; never empty
}

// BackupsUsing returns the complete backups that need any of the objects, given by their full names, in catalog order.
// It skips backups whose records cannot be read.
func (r *Repository) BackupsUsing(ctx context.Context, objects []string) ([]Use, error) {
	entries, err := r.Backups(ctx)
	if err != nil {
		return nil, err
	}
	var using []Use
	for _, e := range entries {
		if e.CheckUsable() != nil {
			continue
		}
		needed, err := r.BackupObjects(ctx, e)
		if err != nil && !unreadable(err) && !errors.Is(err, ErrUnauthenticated) {
			return nil, err
		}
		use := Use{ID: e.ID}
		for _, stored := range needed {
			if slices.Contains(objects, stored.Object) {
				use.Objects = append(use.Objects, stored.Object)
			}
		}
		if len(use.Objects) > 0 {
			using = append(using, use)
		}
	}
	return using, nil
}
