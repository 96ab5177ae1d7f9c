package gitrepo

import (
	"bytes"
	"cmp"
	"context"
	"encoding/base64"
	"errors"
	"fmt"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/Masterminds/semver/v3"

	"github.com/ramhq/ram/pg/base/sysuser"
	"github.com/ramhq/ram/spec"
)

// Defaults of Remote.
const (
	DefaultTimeout  = time.Minute
	DefaultMaxBytes = 512 << 20
)

// sizeCheckInterval is how often the size of the repository is measured during a fetch.
const sizeCheckInterval = 200 * time.Millisecond

// Remote describes what to fetch. Credentials are passed as content, because git may not be able to read their files.
type Remote struct {
	URL string // see spec.GitScheme
	// Branch is the name of a branch. Tags is a version range such as "v1.*" or ">=1.2 <2", which selects the tag with
	// the highest semantic version. If both are empty, the remote's default branch is fetched.
	Branch, Tags string

	// SSHKey is a private key without a passphrase. KnownHosts lists host keys in addition to those in
	// /etc/ssh/ssh_known_hosts; unknown hosts are rejected.
	SSHKey, KnownHosts []byte
	// Token is the password for HTTPS, for the user in the URL or for "x-access-token". CA replaces the system's CA
	// certificates; it is in PEM format.
	Token, CA []byte

	Timeout  time.Duration // of the whole fetch; zero means DefaultTimeout
	MaxBytes int64         // of the mirror on disk; zero means DefaultMaxBytes
}

// headRef is the local name of the fetched branch.
const headRef = "refs/heads/source"

// Fetch updates the mirror and returns the commit that the remote selects, and the name of its tag if Tags is set. It
// follows a force-push; use IsAncestor to detect one. The error wraps ErrNotFound if there is no such branch or tag. It
// wraps ErrTooLarge if the mirror has exceeded MaxBytes; the mirror is then emptied.
func (m *Mirror) Fetch(ctx context.Context, remote Remote) (head Commit, tag string, err error) {
	timeout := cmp.Or(remote.Timeout, DefaultTimeout)
	ctx, cancel := context.WithTimeoutCause(ctx, timeout,
		fmt.Errorf("the fetch did not finish within %s", spec.Duration(timeout)))
	defer cancel()
	// Begin with an empty mirror if there is none, or if a killed git has left lock files or temporary files. The
	// remote's object format is still unknown; if it is not SHA-1, the first fetch fails and is repeated below.
	_, err = os.Stat(filepath.Join(m.dir, "objects", "pack"))
	if _, interrupted := m.scan(); err != nil || interrupted {
		if err := m.create(ctx, "sha1"); err != nil {
			return Commit{}, "", err
		}
	}
	err = m.fetch(ctx, remote)
	if format := m.formatAfter(ctx, err); format != "" {
		if err := m.create(ctx, format); err != nil {
			return Commit{}, "", err
		}
		err = m.fetch(ctx, remote)
	}
	if err != nil {
		return Commit{}, "", err
	}
	ref := headRef
	if remote.Tags != "" {
		if tag, err = m.highestTag(ctx, remote.Tags); err != nil {
			return Commit{}, "", err
		}
		ref = "refs/tags/" + tag
	}
	commits, err := m.log(ctx, "--max-count=1", ref+"^{commit}")
	if err != nil {
		return Commit{}, "", errors.Join(err, sysuser.RemoveAll(m.dir)) // the next fetch starts afresh
	}
	return commits[0], tag, nil
}

// formatAfter returns the object format with which to re-create the mirror if a fetch failed because the mirror is
// damaged or has the wrong format. Otherwise it returns "".
func (m *Mirror) formatAfter(ctx context.Context, err error) string {
	exit, ok := errors.AsType[*exitError](err)
	if !ok {
		return ""
	}
	if strings.Contains(exit.stderr, "mismatched algorithms: client sha1") {
		return "sha256"
	}
	damage := []string{"mismatched algorithms", "fatal: bad object", "is corrupt", "cannot lock ref"}
	if slices.ContainsFunc(damage, func(text string) bool { return strings.Contains(exit.stderr, text) }) {
		return "sha1"
	}
	// A damaged HEAD or config file causes many different messages, but fails every command.
	_, err = m.git(ctx, "rev-parse", "--git-dir")
	if _, unusable := errors.AsType[*exitError](err); unusable {
		return "sha1"
	}
	return ""
}

// fetch runs git fetch once, with the credentials in a temporary home directory. It then repacks the mirror if that has
// changed in size and has too many packs.
func (m *Mirror) fetch(ctx context.Context, remote Remote) error {
	args, err := remote.fetchArgs()
	if err != nil {
		return err
	}
	home, err := m.home(remote.files())
	if err != nil {
		return err
	}
	defer sysuser.RemoveAll(home)
	repo := m.with(append(remote.caEnv(home), "HOME="+home, "GIT_SSH_COMMAND="+remote.sshCommand())...)
	before, _ := m.scan()
	err = m.limitSize(ctx, cmp.Or(remote.MaxBytes, DefaultMaxBytes), func(ctx context.Context) error {
		_, err := repo.git(ctx, args...)
		return err
	})
	if err != nil {
		return remote.explain(err)
	}
	if after, _ := m.scan(); after != before && m.packs() > maxPacks {
		_, err = m.git(ctx, "repack", "-a", "-d", "-q", "-n", "--no-write-bitmap-index")
	}
	return err
}

// maxPacks is the number of pack files above which the mirror is repacked. Each fetch of new commits adds one.
const maxPacks = 50

func (m *Mirror) packs() int {
	entries, _ := os.ReadDir(filepath.Join(m.dir, "objects", "pack"))
	return len(slices.DeleteFunc(entries, func(e os.DirEntry) bool { return filepath.Ext(e.Name()) != ".pack" }))
}

// limitSize runs fetch. If the mirror grows beyond limit bytes, limitSize cancels fetch and deletes the mirror.
func (m *Mirror) limitSize(ctx context.Context, limit int64, fetch func(context.Context) error) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	done := make(chan error, 1)
	go func() { done <- fetch(ctx) }()
	ticker := time.NewTicker(sizeCheckInterval)
	defer ticker.Stop()
	for exceeded, finished := false, false; ; {
		var err error
		select {
		case err = <-done:
			finished = true
		case <-ticker.C:
		}
		if size, _ := m.scan(); size > limit {
			exceeded = true
			cancel()
		}
		switch {
		// The mirror is deleted only after git has exited.
		case finished && exceeded:
			err = fmt.Errorf("%w: its history has more than %d MB; keep the specs in a repository of their own",
				ErrTooLarge, limit>>20)
			return errors.Join(err, sysuser.RemoveAll(m.dir))
		case finished:
			return err
		}
	}
}

func (r Remote) fetchArgs() ([]string, error) {
	scheme, err := spec.GitScheme(r.URL)
	if err != nil {
		return nil, err
	}
	args := []string{"fetch", "--quiet", "--no-tags", "--no-recurse-submodules", "--no-auto-gc", "--no-write-fetch-head"}
	if scheme == "file" { // the repository belongs to another user; upload-pack runs none of its hooks
		args = append(args, "--upload-pack=git -c 'safe.directory=*' upload-pack")
	}
	switch {
	case r.Tags != "":
		return append(args, "--prune", "--", r.URL, "+refs/tags/*:refs/tags/*"), nil
	case r.Branch == "":
		return append(args, "--", r.URL, "+HEAD:"+headRef), nil
	case !spec.ValidGitBranch(r.Branch):
		return nil, fmt.Errorf("%q is not a valid branch name", r.Branch)
	}
	return append(args, "--", r.URL, "+refs/heads/"+r.Branch+":"+headRef), nil
}

// gitConfig is the configuration of a fetch. Objects stay packed, so the size on disk is the size of the transfer. A
// redirect could pass the token to another host. The low-speed limit aborts a stalled transfer whose parent process was
// killed.
const gitConfig = `[fetch]
unpackLimit = 1
[http]
followRedirects = false
lowSpeedLimit = 1
lowSpeedTime = 60
`

// files returns the content of the home directory of a fetch. Secrets are passed in these files, so that they appear in
// neither arguments nor environment (S8 in ARCHITECTURE.md).
func (r Remote) files() map[string][]byte {
	config := gitConfig
	if u, err := url.Parse(r.URL); err == nil && len(r.Token) > 0 {
		credentials := cmp.Or(u.User.Username(), "x-access-token") + ":" + string(bytes.TrimSpace(r.Token))
		config += "extraHeader = Authorization: Basic " + base64.StdEncoding.EncodeToString([]byte(credentials)) + "\n"
	}
	return map[string][]byte{
		".gitconfig": []byte(config), "ca.pem": r.CA, "known_hosts": r.KnownHosts,
		"key": append(slices.Clip(bytes.TrimSpace(r.SSHKey)), '\n'), // ssh rejects a key without the final newline
	}
}

// systemCAFile has all CA certificates of the system on Debian and its derivatives.
const systemCAFile = "/etc/ssl/certs/ca-certificates.crt"

// caEnv returns the environment that makes git trust one file of CA certificates, or nil to keep its defaults.
//
// libcurl trusts both a file and a directory, and setting one leaves the other at its default, so both are set.
// Debian's default directory would add the system's certificates to Remote.CA. It also contains three copies of each
// certificate, and loading them would be most of the cost of a fetch. See
// https://curl.se/libcurl/c/CURLOPT_CAPATH.html.
func (r Remote) caEnv(home string) []string {
	file := filepath.Join(home, "ca.pem")
	if len(r.CA) == 0 {
		if _, err := os.Stat(systemCAFile); err != nil {
			return nil
		}
		file = systemCAFile
	}
	return []string{"GIT_SSL_CAINFO=" + file, "GIT_SSL_CAPATH=" + filepath.Join(home, emptyDir)}
}

// sshCommand returns a shell command that contains nothing from the Remote.
func (r Remote) sshCommand() string {
	command := `ssh -o BatchMode=yes -o StrictHostKeyChecking=yes -o UpdateHostKeys=no -o ConnectTimeout=30` +
		` -o ServerAliveInterval=20 -o "UserKnownHostsFile=\"$HOME/known_hosts\""`
	if len(r.SSHKey) > 0 {
		command += ` -o IdentitiesOnly=yes -i "$HOME/key"`
	}
	return command
}

// explain replaces git's common fetch errors with ones that name the cause or the remedy.
func (r Remote) explain(err error) error {
	exit, ok := errors.AsType[*exitError](err)
	switch {
	case !ok:
		return err
	case strings.Contains(exit.stderr, "couldn't find remote ref"):
		return fmt.Errorf("branch %s: %w", cmp.Or(r.Branch, "HEAD"), ErrNotFound)
	case strings.Contains(exit.stderr, "Host key verification failed"):
		return errors.New("the server's SSH host key is unknown or has changed; verify it, and add it to " +
			"/etc/ssh/ssh_known_hosts or to the known_hosts_file")
	case strings.Contains(exit.stderr, "terminal prompts disabled"):
		return errors.New("the server requires authentication and has not accepted a token; check the token_file")
	}
	return err
}

// highestTag returns the tag with the highest semantic version in a range. Pre-releases match only if the range has
// one.
func (m *Mirror) highestTag(ctx context.Context, versions string) (string, error) {
	constraint, err := semver.NewConstraint(versions)
	if err != nil {
		return "", err
	}
	out, err := m.git(ctx, "for-each-ref", "--format=%(refname:lstrip=2)", "refs/tags")
	if err != nil {
		return "", err
	}
	var highest *semver.Version
	for _, name := range strings.Fields(out) {
		v, err := semver.NewVersion(name)
		if err != nil || !constraint.Check(v) {
			continue
		}
		if highest == nil || v.GreaterThan(highest) {
			highest = v
		}
	}
	if highest == nil {
		return "", fmt.Errorf("tag in the range %q: %w", versions, ErrNotFound)
	}
	return highest.Original(), nil
}
