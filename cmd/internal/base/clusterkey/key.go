// Package clusterkey reads and writes the key file of a cluster. Hosts that share the file use it to authenticate each
// other while the cluster is being formed and when a node joins. The file also contains the key that decrypts the
// passwords in the spec. Passwords can thus be encrypted before the cluster exists, and stay valid if it is re-created.
// So does the CA that clients trust, which is derived from the key.
package clusterkey

import (
	"cmp"
	"crypto/rand"
	"encoding/hex"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/google/renameio/v2"

	"github.com/ramhq/ram/cmd/internal/base/password"
	"github.com/ramhq/ram/pg/base/secretfile"
)

// prefix starts each line that holds a key. The number is the format version.
const prefix = "ram-cluster-key-1:"

// retiredPrefix starts each line that holds a retired password key. For ram 0.3 and earlier, which reject a file with a
// second password key, such a line is a comment.
const retiredPrefix = "# Retired: "

const header = `# Key of a ram cluster. Every host of the cluster needs a copy of this file, owned by the
# user of ramd, mode 0600. Whoever has it can pretend to be a host of the cluster, and
# can decrypt the passwords in its spec.
`

// DefaultPath returns the default location of a cluster's key file.
func DefaultPath(cluster string) string { return filepath.Join("/etc/ram", cluster+".key") }

// contents are the keys in a file.
type contents struct {
	keys []string // newest first
	// passwordKey is empty if the file has none.
	passwordKey string
	// retired has the earlier password keys, oldest first. A cluster that is rebuilt from the file may still need them.
	retired []string
}

// Create writes a new key and a new password key to a new file that only its owner can read. If the file exists, it
// returns an error that wraps fs.ErrExist.
func Create(path string) error {
	return secretfile.Create(path, contents{keys: []string{newKey()}, passwordKey: password.NewKey()}.encode())
}

// Rotate adds a new key to the file, keeps the previous one and drops any older ones. It preserves the file's owner
// and the password keys, and fails if the file is not a valid key file.
func Rotate(path string) error {
	return change(path, (*contents).rotate)
}

// RotateWithPasswordKey is like Rotate, but also adds a new password key, and retires the present one.
func RotateWithPasswordKey(path string) error {
	return change(path, func(c *contents) {
		c.rotate()
		if c.passwordKey != "" {
			c.retired = append(c.retired, c.passwordKey)
		}
		c.passwordKey = password.NewKey()
	})
}

func (c *contents) rotate() { c.keys = []string{newKey(), c.keys[0]} }

// DropOld removes all but the newest key from the file. It preserves the file's owner and the password keys, and
// fails if the file is not a valid key file.
func DropOld(path string) error {
	return change(path, func(c *contents) { c.keys = c.keys[:1] })
}

func change(path string, edit func(*contents)) error {
	c, err := read(path)
	if err != nil {
		return err
	}
	edit(&c)
	before, err := os.Stat(path)
	if err != nil {
		return err
	}
	if err := renameio.WriteFile(path, []byte(c.encode()), 0o600, renameio.IgnoreUmask()); err != nil {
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

func (c contents) encode() string {
	text := header
	for _, key := range c.keys {
		text += prefix + key + "\n"
	}
	if c.passwordKey != "" {
		text += "# Public key for ramctrl secrets encrypt --key: " + password.PublicKey(c.passwordKey) + "\n"
		text += c.passwordKey + "\n"
	}
	for _, key := range c.retired {
		text += retiredPrefix + key + "\n"
	}
	return text
}

func read(path string) (contents, error) {
	text, err := secretfile.Read(path)
	if err != nil {
		return contents{}, fmt.Errorf("cluster key %s: %w", path, err)
	}
	return decode(path, string(text))
}

func errNoKey(path string) error {
	return fmt.Errorf("%s is not a cluster key: copy the file that ramctrl secrets keygen created", path)
}

func decode(path, text string) (c contents, err error) {
	for line := range strings.Lines(text) {
		line = strings.TrimSpace(line)
		key, isKey := strings.CutPrefix(line, prefix)
		retired, isRetired := strings.CutPrefix(line, retiredPrefix)
		switch b, err := hex.DecodeString(key); {
		case isRetired && password.PublicKey(retired) != "":
			c.retired = append(c.retired, retired)
		case line == "" || strings.HasPrefix(line, "#"):
		case isKey && err == nil && len(b) == 32:
			c.keys = append(c.keys, strings.ToLower(key))
		case c.passwordKey == "" && password.PublicKey(line) != "":
			c.passwordKey = line
		default:
			return contents{}, errNoKey(path)
		}
	}
	if len(c.keys) == 0 {
		return contents{}, errNoKey(path)
	}
	return c, nil
}

// File is the key file of a running ramd. It is safe for concurrent use. A nil File has no keys and no problem.
type File struct {
	path string

	mu sync.Mutex // guards the fields below
	contents
	changed time.Time // modification time of the file when contents was read
	problem error
}

// Open reads a key file. If the file is unreadable or invalid, it returns an error together with a usable File, which
// picks up the keys once the file is repaired.
func Open(path string) (*File, error) {
	f := &File{path: path}
	return f, f.Problem()
}

// refresh rereads the file if it has changed, and returns the latest usable contents together with any error.
func (f *File) refresh() (contents, error) {
	if f == nil {
		return contents{}, nil
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	info, err := os.Stat(f.path)
	if err == nil && f.keys != nil && info.ModTime().Equal(f.changed) {
		return f.contents, f.problem
	}
	c, readErr := read(f.path)
	f.problem = cmp.Or(readErr, err)
	if f.problem == nil {
		f.contents, f.changed = c, info.ModTime()
	}
	return f.contents, f.problem
}

// Keys returns the keys, newest first, rereading the file if it has changed. If the new content is unusable, the
// previous keys remain.
func (f *File) Keys() []string {
	c, _ := f.refresh()
	return c.keys
}

// PasswordKey returns the age identity for the passwords in the spec, or "" if the file has none.
func (f *File) PasswordKey() string {
	c, _ := f.refresh()
	return c.passwordKey
}

// RetiredPasswordKeys returns the earlier values of PasswordKey, oldest first.
func (f *File) RetiredPasswordKeys() []string {
	c, _ := f.refresh()
	return c.retired
}

// PasswordKeys returns RetiredPasswordKeys and then PasswordKey, or nil if the file has no password key.
func (f *File) PasswordKeys() []string {
	c, _ := f.refresh()
	if c.passwordKey == "" {
		return nil
	}
	return append(slices.Clone(c.retired), c.passwordKey)
}

// Problem returns the reason why the current content of the file is unusable, or nil.
func (f *File) Problem() error {
	_, err := f.refresh()
	return err
}
