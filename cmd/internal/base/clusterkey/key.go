// Package clusterkey reads and writes the key file of a cluster. Hosts that have the same file prove themselves to each
// other while a cluster is formed, and when a node joins it.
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

// prefix begins each line with a key. Its number is the version of the format.
const prefix = "ram-cluster-key-1:"

const header = `# Key of a ram cluster. Every host of the cluster needs a copy of this file, owned by the
# user of ramd, mode 0600. Whoever has it can pretend to be a host of the cluster.
`

// DefaultPath returns where ramd looks for the key of a cluster.
func DefaultPath(cluster string) string { return filepath.Join("/etc/ram", cluster+".key") }

// Create writes a new key to a new file that only its owner can read. It never overwrites a file; the error wraps
// fs.ErrExist then.
func Create(path string) error { return secretfile.Create(path, encode(newKey())) }

// Rotate puts a new key before the latest one in a file, and drops those before it. The file keeps its owner.
func Rotate(path string) error {
	return change(path, func(keys []string) []string { return []string{newKey(), keys[0]} })
}

// DropOld leaves only the latest key in a file. The file keeps its owner.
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
	_, _ = rand.Read(b) // never fails, by its contract
	return hex.EncodeToString(b)
}

func encode(keys ...string) string {
	text := header
	for _, key := range keys {
		text += prefix + key + "\n"
	}
	return text
}

// read returns the keys in a file, the latest first.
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

// File is the key file of a running ramd. Its methods may be called concurrently.
type File struct {
	path string

	mu      sync.Mutex // guards what follows
	keys    []string
	changed time.Time // of the file that keys are from
	problem error
}

// Open reads a key file.
func Open(path string) (*File, error) {
	f := &File{path: path}
	f.Keys()
	return f, f.problem
}

// Keys returns the keys in the file, the latest first. It sees when the file is replaced. If the new one cannot be used,
// the keys stay as they were. Without a file there are none.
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

// Problem returns why the latest version of the file cannot be used; nil if it can.
func (f *File) Problem() error {
	f.Keys()
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.problem
}
