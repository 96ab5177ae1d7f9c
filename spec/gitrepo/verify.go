package gitrepo

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"regexp"
	"strings"

	"github.com/ramhq/ram/pg/base/sysuser"
)

// ErrBadSignature is returned for a commit without a valid signature by an allowed key.
var ErrBadSignature = errors.New("no valid signature by an allowed signer")

var (
	openPGPKey = regexp.MustCompile(`(?s)-----BEGIN PGP PUBLIC KEY BLOCK-----.*?-----END PGP PUBLIC KEY BLOCK-----`)
	// goodSignature matches the output of git verify-commit --raw for SSH and for OpenPGP.
	goodSignature = regexp.MustCompile(`(?m)^(?:Good "git" signature for (.+) with \S+ key |\[GNUPG:\] GOODSIG \S+ (.+)$)`)
)

// Verify checks the signature of the commit with the given ID, and returns the signer: the principal of an SSH key, or
// the user ID of an OpenPGP key. Signers contains lines in ssh-keygen's allowed signers format and ASCII-armored
// OpenPGP public keys, in any order. The error wraps ErrBadSignature unless the check itself has failed.
//
// See https://man.openbsd.org/ssh-keygen#ALLOWED_SIGNERS.
func (m *Mirror) Verify(ctx context.Context, commit string, signers []byte) (signer string, err error) {
	object, err := m.git(ctx, "cat-file", "commit", "--end-of-options", commit)
	if err != nil {
		return "", err
	}
	header, _, _ := strings.Cut(object, "\n\n")
	if !strings.Contains(header, "\ngpgsig") {
		return "", fmt.Errorf("%w: the commit is not signed", ErrBadSignature)
	}
	keys := strings.Join(openPGPKey.FindAllString(string(signers), -1), "\n")
	home, err := m.home(map[string][]byte{
		"allowed_signers": openPGPKey.ReplaceAll(signers, nil),
		"keys.asc":        []byte(keys + "\n"),
		"gpg.conf":        []byte("batch\nno-autostart\nno-auto-key-retrieve\ntrust-model always\n"),
	})
	if err != nil {
		return "", err
	}
	defer sysuser.RemoveAll(home)
	repo := m.with("GNUPGHOME="+home, "TMPDIR="+home)
	program, args := "ssh-keygen", []string{"-?"} // only to report that it is not installed
	if strings.Contains(header, "-----BEGIN PGP ") {
		program, args = "gpg", []string{"--import", filepath.Join(home, "keys.asc")}
	}
	// A key that cannot be imported verifies nothing, so the exit code does not matter.
	if _, err := output(ctx, repo.command(ctx, program, args...)); err != nil && !isExit(err) {
		return "", err
	}
	// The program false makes every X.509 signature fail, because signers has no such keys.
	cmd := repo.command(ctx, "git", "-c", "gpg.ssh.allowedSignersFile="+filepath.Join(home, "allowed_signers"),
		"-c", "gpg.x509.program=false", "verify-commit", "--raw", "--end-of-options", commit)
	if _, err = output(ctx, cmd); err != nil && !isExit(err) {
		return "", err
	}
	match := goodSignature.FindStringSubmatch(stderrOf(cmd))
	if err != nil || match == nil {
		return "", fmt.Errorf("%w: its key is not listed or has expired, or the signature does not match", ErrBadSignature)
	}
	return Printable(match[1] + match[2]), nil
}

// isExit reports whether err is the failure of a program that exited by itself, and was not killed by a signal.
func isExit(err error) bool {
	exit, ok := errors.AsType[*exitError](err)
	return ok && exit.code > 0
}
