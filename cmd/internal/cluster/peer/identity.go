package peer

import (
	"crypto/rand"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"sync"

	"github.com/google/renameio/v2"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/base/strictjson"
)

// Identity identifies a ramd's cluster independently of the cluster state. The peer token authenticates the ramd to
// other members.
type Identity struct {
	ClusterID string `json:"cluster_id"`
	PeerToken string `json:"peer_token"`
	// OtherToken is the next or the previous peer token, which is also valid during a rotation. Otherwise it is empty.
	OtherToken string `json:"other_token,omitempty"`
	// SecretsVersion is the state.Rotation.Version to which the tokens belong.
	SecretsVersion uint64 `json:"secrets_version,omitempty"`
	// SystemID is PostgreSQL's system identifier; zero until the cluster has data. A node that is removed while it is
	// down never receives the cluster state again, but must still recognize its cluster's data directory.
	SystemID pg.SystemID `json:"system_id,omitempty"`
}

// IdentityPath returns the path of the identity file in ramd's data directory.
func IdentityPath(dataDir string) string { return filepath.Join(dataDir, "identity.json") }

// LoadIdentity reads the identity from ramd's data directory. If the file is missing or damaged, it returns the zero
// Identity and no error; a member then restores it from the cluster state. A file of a newer version is an error.
func LoadIdentity(dataDir string) (Identity, error) {
	var id Identity
	b, err := os.ReadFile(IdentityPath(dataDir))
	if errors.Is(err, fs.ErrNotExist) {
		return id, nil
	}
	if err != nil {
		return id, err
	}
	if err = strictjson.DecodeFile(IdentityPath(dataDir), b, &id, ""); errors.Is(err, strictjson.ErrDamaged) {
		return Identity{}, nil
	}
	return id, err
}

// Save writes the identity durably. The Raft directory, which is created afterwards, is useless without it.
func (id Identity) Save(dataDir string) error {
	b, err := json.Marshal(id)
	if err != nil {
		return err
	}
	if err := renameio.WriteFile(IdentityPath(dataDir), b, 0o600, renameio.IgnoreUmask()); err != nil {
		return err
	}
	dir, err := os.Open(dataDir)
	if err != nil {
		return err
	}
	return errors.Join(dir.Sync(), dir.Close())
}

// IdentityFile is the identity of this ramd, in memory and on disk. It is safe for concurrent use.
type IdentityFile struct {
	dataDir string
	writing sync.Mutex // held while the file is written

	mu sync.Mutex // guards id
	id Identity
}

// OpenIdentity reads the identity from ramd's data directory.
func OpenIdentity(dataDir string) (*IdentityFile, error) {
	id, err := LoadIdentity(dataDir)
	if err != nil {
		return nil, err
	}
	return &IdentityFile{dataDir: dataDir, id: id}, nil
}

// Get returns the identity; zero before this ramd has joined a cluster.
func (f *IdentityFile) Get() Identity {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.id
}

// Set saves the identity to disk and then makes it current. On error the current identity is unchanged.
func (f *IdentityFile) Set(id Identity) error {
	return f.Update(func(current *Identity) { *current = id })
}

// Update is like Set, but applies change to the current identity. It writes nothing if the result is the same.
func (f *IdentityFile) Update(change func(*Identity)) error {
	f.writing.Lock()
	defer f.writing.Unlock()
	before := f.Get()
	id := before
	if change(&id); id == before {
		return nil
	}
	if err := id.Save(f.dataDir); err != nil {
		return fmt.Errorf("save the cluster's identity: %w", err)
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	f.id = id
	return nil
}

// Token returns the peer token; empty before this ramd has joined a cluster.
func (f *IdentityFile) Token() string { return f.Get().PeerToken }

// Accepted returns the valid peer tokens: the current one and, during a rotation, the next or the previous one. The
// result is empty before this ramd has joined a cluster.
func (f *IdentityFile) Accepted() []string {
	id := f.Get()
	return slices.DeleteFunc([]string{id.PeerToken, id.OtherToken}, func(token string) bool { return token == "" })
}

// NewSecret returns 32 random bytes in hexadecimal.
func NewSecret() string {
	b := make([]byte, 32)
	_, _ = rand.Read(b) // documented never to fail
	return hex.EncodeToString(b)
}

// Fingerprint returns the hexadecimal SHA-256 of a secret, which can be published without revealing the secret.
func Fingerprint(secret string) string {
	sum := sha256.Sum256([]byte(secret))
	return hex.EncodeToString(sum[:])
}
