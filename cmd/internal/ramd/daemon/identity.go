package daemon

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/google/renameio/v2"
	"github.com/rs/zerolog"

	"github.com/ramhq/ram/cmd/internal/base/logs"
	"github.com/ramhq/ram/cmd/internal/base/statedir"
	"github.com/ramhq/ram/cmd/internal/base/transport"
	"github.com/ramhq/ram/cmd/internal/cluster/peer"
	"github.com/ramhq/ram/cmd/internal/cluster/statestore"
	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/raftstore"
	"github.com/ramhq/ram/reconcile/state"
)

// secretsInterval is how often the admin token file is checked, and rewritten if it is missing or out of date.
const secretsInterval = 10 * time.Second

// secretsWriter keeps the secrets of the cluster state in the files of ramd's directory.
type secretsWriter struct {
	dataDir     string
	store       statestore.Store
	identity    *peer.IdentityFile
	credentials *transport.Credentials
	reportNow   func()
	warnings    *logs.Warnings
	log         zerolog.Logger

	// bundle has the certificates of the CAs with bundleSecrets. Deriving them is too expensive for each periodic check.
	bundle        []byte
	bundleSecrets []string
}

// saveSecrets writes the tokens and PostgreSQL's system identifier to the data directory as soon as they are
// known, and whenever they change.
func (w *secretsWriter) saveSecrets(ctx context.Context) error {
	type content struct {
		secrets  state.Secrets
		version  uint64
		systemID pg.SystemID
	}
	var saved content
	recheck := time.NewTicker(secretsInterval)
	defer recheck.Stop()
	for {
		changed := w.store.Changed()
		rec := w.store.Record()
		if now := (content{rec.Secrets, rec.Rotation.Version, rec.SystemID}); rec.Formed() && now != saved {
			w.warnings.Update(w.log, w.saveIdentity(rec), "could not save the tokens of the cluster",
				"remove the cause before ramd restarts")
			saved = now
		}
		select {
		case <-ctx.Done():
			return nil
		case <-changed:
		case <-recheck.C:
			// Save again, in case a file was deleted or the last attempt has failed.
			saved = content{}
		}
	}
}

// saveIdentity writes the tokens, CA certificates and system identifier in the cluster state to disk.
func (w *secretsWriter) saveIdentity(rec *state.Record) error {
	id := w.identity.Get()
	if rec.Rotation.Version < id.SecretsVersion {
		return nil // this node has just started and is replaying the Raft log
	}
	// Save the CAs first: reporting a secrets version implies that this node already trusts its CAs.
	if err := w.saveCABundle(rec); err != nil {
		return err
	}
	changed := identityIn(rec, id) != id
	if err := w.identity.Update(func(id *peer.Identity) { *id = identityIn(rec, *id) }); err != nil {
		return err
	}
	// The admin token contains the ID of the CA that is derived from the identity, so it is saved last.
	if err := w.saveAdminToken(rec); err != nil {
		return err
	}
	// The report has the version of the saved secrets, for which a rotation waits.
	if changed {
		w.reportNow()
	}
	return nil
}

// restoreIdentity restores a missing, damaged or superseded identity file from the cluster state. Without the identity,
// this node cannot authenticate to other members. The file is superseded if it still has the ID of the Raft group that
// a takeover has replaced.
func restoreIdentity(identity *peer.IdentityFile, rec *state.Record, dataDir string, log zerolog.Logger) error {
	own := func(g state.SupersededGroup) bool { return g.ClusterID == identity.Get().ClusterID }
	if slices.ContainsFunc(rec.Superseded, own) { // this node has just founded the group
		return identity.Update(func(id *peer.Identity) { id.ClusterID = rec.ClusterID })
	}
	if identity.Token() != "" || !rec.Formed() {
		return nil
	}
	log.Warn().Str("file", peer.IdentityPath(dataDir)).
		Msg("the cluster identity file is missing or damaged; restoring it from the Raft log")
	return identity.Update(func(id *peer.Identity) { *id = identityIn(rec, peer.Identity{}) })
}

// checkIdentity returns an error if this node has Raft state, but its identity is in neither the file nor the cluster
// state.
func checkIdentity(identity *peer.IdentityFile, raft *raftstore.Store, dataDir string) error {
	hasState, err := raft.HasState()
	if err != nil || !hasState || identity.Token() != "" {
		return err
	}
	return fmt.Errorf("%s is missing or damaged, and cannot be restored from %s: "+
		"rename that directory and restart ramd, so that the node joins its cluster as a new member",
		peer.IdentityPath(dataDir), filepath.Join(dataDir, "raft"))
}

// identityIn returns id updated from rec. If id has no peer token, the whole identity is taken from rec. Otherwise the
// tokens are replaced only by those of a later rotation, because rec may be older than the file.
func identityIn(rec *state.Record, id peer.Identity) peer.Identity {
	if rec.SystemID != 0 {
		id.SystemID = rec.SystemID
	}
	lost := id.PeerToken == ""
	if lost {
		id.ClusterID = rec.ClusterID
	}
	if lost || rec.Rotation.Version > id.SecretsVersion {
		id.SecretsVersion = rec.Rotation.Version
		id.PeerToken = rec.Secrets.PeerToken
		id.OtherToken = ""
		// During a rotation, the next or the previous token is valid too.
		if accepted := rec.AcceptedSecrets(); len(accepted) > 1 {
			id.OtherToken = accepted[1].PeerToken
		}
	}
	return id
}

// saveCABundle writes the CA certificates with which clients and standbys verify the cluster's servers.
func (w *secretsWriter) saveCABundle(rec *state.Record) error {
	var secrets []string
	for _, s := range rec.AcceptedSecrets() {
		secrets = append(secrets, s.CASecret())
	}
	if !slices.Equal(secrets, w.bundleSecrets) {
		bundle, err := transport.CABundlePEM(slices.Compact(slices.Clone(secrets)))
		if err != nil {
			return err
		}
		w.bundle, w.bundleSecrets = bundle, secrets
	}
	return updateFile(filepath.Join(w.dataDir, transport.CABundleFile), string(w.bundle), 0o644)
}

// saveAdminToken writes the admin token, including the ID of the cluster's CA.
func (w *secretsWriter) saveAdminToken(rec *state.Record) error {
	token := rec.Secrets.AdminToken
	if ca, err := w.credentials.CAID(); err == nil {
		token = transport.JoinToken(token, ca)
	}
	return updateFile(filepath.Join(w.dataDir, statedir.AdminToken), token+"\n", 0o600)
}

// updateFile atomically replaces a file, unless it already has that content.
func updateFile(path, content string, perm os.FileMode) error {
	if current, err := os.ReadFile(path); err == nil && string(current) == content {
		return nil
	}
	return renameio.WriteFile(path, []byte(content), perm, renameio.IgnoreUmask())
}
