// Package clusterkey reads and writes the key file of a cluster. Hosts that share the file use it to authenticate each
// other while the cluster is being formed and when a node joins.
package clusterkey

import (
	"crypto/rand"
	"encoding/hex"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/google/renameio/v2"

	"github.com/ramhq/ram/pg/secretfile"
)

// prefix starts each line that holds a key. The number is the format version.
const prefix = "ram-cluster-key-1:"

const header = `# Key of a ram cluster. Every host of the cluster needs a copy of this file, owned by the
# user of ramd, mode 0600. Whoever has it can pretend to be a host of the cluster.
`

// DefaultPath returns the default location of a cluster's key file.
func DefaultPath(cluster string) string { return filepath.Join("/etc/ram", cluster+".key") }

// Create writes a new key to a new file that only its owner can read. If the file exists, it returns an error that
// wraps fs.ErrExist.
func Create(path string) error { return secretfile.Create(path, encode(newKey())) }

// Rotate adds a new key to the file, keeps the previous one and drops any older ones. It preserves the file's owner,
// and fails if the file is not a valid key file.
func Rotate(path string) error {
	return change(path, func(keys []string) []string { return []string{newKey(), keys[0]} })
}

// DropOld removes all but the newest key from the file. It preserves the file's owner, and fails if the file is not a
// valid key file.
func DropOld(path string) error {
	return change(path, func(keys []string) []string { return keys[:1] })
}

func change(path string, next func(keys []string) []string) error {
	keys, err := read(path)
	if err != nil {
		return err
	}
	before, err := os.Stat(path)
	if err != nil {
		return err
	}
	if err := renameio.WriteFile(path, []byte(encode(next(keys)...)), 0o600, renameio.IgnoreUmask()); err != nil {
		return err
	}
	owner, ok := before.Sys().(*syscall.Stat_t)
	if !ok {
		return nil
	}
	return os.Chown(path, int(owner.Uid), int(owner.Gid))
}

func newKey() string {
	b := make([]byte, 32)
	_, _ = rand.Read(b) // documented never to fail
	return hex.EncodeToString(b)
}

func encode(keys ...string) string {
	text := header
	for _, key := range keys {
		text += prefix + key + "\n"
	}
	return text
}

// read returns the keys in a file, newest first.
func read(path string) ([]string, error) {
	text, err := secretfile.Read(path)
	if err != nil {
		return nil, fmt.Errorf("cluster key %s: %w", path, err)
	}
	return decode(path, string(text))
}

func errNoKey(path string) error {
	return fmt.Errorf("%s is not a cluster key: copy the file that ramctrl keygen created", path)
}

func decode(path, text string) ([]string, error) {
	var keys []string
	for line := range strings.Lines(text) {
		line = strings.TrimSpace(line)
		if line == "" || strings.HasPrefix(line, "#") {
			continue
		}
		key, ok := strings.CutPrefix(line, prefix)
		if b, err := hex.DecodeString(key); !ok || err != nil || len(b) != 32 {
			return nil, errNoKey(path)
		}
		keys = append(keys, strings.ToLower(key))
	}
	if len(keys) == 0 {
		return nil, errNoKey(path)
	}
	return keys, nil
}

// File is the key file of a running ramd. It is safe for concurrent use.
type File struct {
	path string

	mu      sync.Mutex // guards the fields below
	keys    []string
	changed time.Time // modification time of the file when keys was read
	problem error
}

// Open reads a key file. If the file is unreadable or invalid, it returns an error together with a usable File, which
// picks up the keys once the file is repaired.
func Open(path string) (*File, error) {
	f := &File{path: path}
	f.Keys()
	return f, f.problem
}

// Keys returns the keys, newest first, rereading the file if it has changed. If the new content is unusable, the
// previous keys remain. A nil File has no keys.
func (f *File) Keys() []string {
	if f == nil {
		return nil
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	info, err := os.Stat(f.path)
	if err == nil && f.keys != nil && info.ModTime().Equal(f.changed) {
		return f.keys
	}
	keys, err := read(f.path)
	f.problem = err
	if err == nil {
		f.keys, f.changed = keys, info.ModTime()
	}
	return f.keys
}

// Problem returns the reason why the current content of the file is unusable, or nil.
func (f *File) Problem() error {
	f.Keys()
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.problem
}
