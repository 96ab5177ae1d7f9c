package datadir

import "errors"

// RestoreDir is the directory in which a restore of the cluster is staged. Unlike Staging.Replace, it is filled while a
// server runs on the data directory, and outlasts clones of that directory. Its methods must not be called concurrently.
type RestoreDir struct{ staging Staging }

// Path returns the path of the directory, in which the caller may create files.
func (r *RestoreDir) Path() string { return r.staging.buildDir() }

// DataDir returns the path of the staged data directory.
func (r *RestoreDir) DataDir() string { return r.staging.buildData() }

// Operation returns the argument of Create, or zero if Create was interrupted. exists is false if there is no directory
// or its marker cannot be read.
func (r *RestoreDir) Operation() (id uint64, exists bool) {
	m, _, err := ReadMarker(r.staging.dir.User, r.Path())
	return m.StagedFor, err == nil && r.staging.dir.has(r.Path())
}

// Create discards the directory, and creates it with a DataDir that is empty, except for the link of Staging.LinkWAL.
// It returns ErrNotReplaceable if the node's data directory could not be swapped with it.
func (r *RestoreDir) Create(operation uint64) error {
	l := r.staging.dir
	if err := errors.Join(l.User.MakeParents(l.Path), l.CheckRenamable(), r.staging.state.Prepare(), r.Discard()); err != nil {
		return err
	}
	if err := l.User.MakeDir(r.Path()); err != nil {
		return err
	}
	// With Restored set, Discard also clears the tablespaces that the staged directory links to.
	m := Marker{Cluster: l.Cluster, Node: l.Node, StagedFor: operation, Restored: &Recovered{}}
	if err := l.WriteMarker(r.Path(), m); err != nil {
		return err
	}
	if err := l.User.MakeDir(r.DataDir()); err != nil {
		return err
	}
	return r.staging.LinkWAL()
}

// LinkWAL moves the staged WAL to the disk that has the node's WAL. Call it once after DataDir has been filled.
func (r *RestoreDir) LinkWAL() error {
	operation, _ := r.Operation()
	return r.staging.walLink.place(r.DataDir(), operation)
}

// Locations returns DataDir, and the directories of its tablespaces and its WAL as far as they can be read. It may be
// called concurrently with other methods.
func (r *RestoreDir) Locations() []string {
	dirs, _ := externalDirs(r.staging.dir.User, r.DataDir())
	return append(dirs, r.DataDir())
}

// Discard kills the processes that use the directory, and removes it with its tablespaces and its WAL. It returns an
// error if the directory was not created for this node.
func (r *RestoreDir) Discard() error {
	s := &r.staging
	if err := s.dir.CheckOwn(r.Path()); err != nil || !s.dir.has(r.Path()) {
		return err
	}
	s.killOrphans()
	used, err := s.tablespaces.InUse("")
	if err != nil {
		return err
	}
	tsDirs, _ := TablespaceLinks(s.dir.User, r.DataDir()) // DiscardFailed reports the error
	for _, dir := range tsDirs {
		// Directories that this node has named itself are removed entirely. DiscardFailed only empties the other
		// tablespaces, and removes the WAL.
		if !used[dir] && s.tablespaces.isOwnSibling(dir) {
			err = errors.Join(err, s.tablespaces.Remove(dir, s.dir.Major))
		}
	}
	if err != nil {
		return err
	}
	return s.DiscardFailed()
}

// SwapIn makes the staged directory the node's data directory, as Staging.Replace does after b.Fill. It must be called
// within Change. If it is interrupted, the node may have no data directory until it is called again.
func (r *RestoreDir) SwapIn(b Build) error {
	b.Marker.StagedFor, _ = r.Operation()
	return r.staging.Install(r.DataDir(), *b.Marker, b.Files, func() error { return r.staging.swapIn(b) })
}
