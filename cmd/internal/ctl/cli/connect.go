package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/ramhq/ram/cmd/internal/api"
	"github.com/ramhq/ram/cmd/internal/base/statedir"
	"github.com/ramhq/ram/cmd/internal/base/transport"
)

const defaultAddr = "127.0.0.1:" + api.DefaultPort

// Client returns a client for the cluster selected by the flags, the environment or a spec. It returns an error if there
// is no readable token or the specs yield no address, and a [UsageError] if an address is invalid.
func (a *App) Client() (*api.Client, error) {
	token, err := a.token()
	if err != nil {
		return nil, err
	}
	addrs, err := a.addrs(token)
	if err != nil {
		return nil, err
	}
	a.warnIfClearText(token, addrs)
	return a.client(api.ClientConfig{Addrs: addrs, Token: token, CurrentToken: a.token})
}

// ClientWithFallback is like [App.Client], but if a request has no response within timeout, the client tries the
// addresses in nodes. A token that does not identify the cluster's CA is sent in clear text, so with such a token only
// the loopback addresses in nodes are used.
func (a *App) ClientWithFallback(nodes []string, timeout time.Duration) (*api.Client, error) {
	token, err := a.token()
	if err != nil {
		return nil, err
	}
	_, ca := transport.SplitToken(token)
	addrs, err := a.addrs(token)
	if err != nil {
		return nil, err
	}
	for _, addr := range nodes {
		host, _, err := net.SplitHostPort(addr)
		if err != nil {
			continue
		}
		protectsToken := ca != "" || transport.IsLoopback(host)
		if protectsToken && !slices.Contains(addrs, addr) {
			addrs = append(addrs, addr)
		}
	}
	return a.client(api.ClientConfig{Addrs: addrs, Token: token, CurrentToken: a.token, AttemptTimeout: timeout})
}

// warnIfClearText warns if the token would cross the network unencrypted.
func (a *App) warnIfClearText(token string, addrs []string) {
	if _, ca := transport.SplitToken(token); ca != "" {
		return
	}
	for _, addr := range addrs {
		address, _ := transport.ParseAddress(addr, api.DefaultPort) // the client reports the error
		if host, _, err := net.SplitHostPort(address); err == nil && !transport.IsLoopback(host) {
			a.Warn("Warning: this token is sent in clear text, because it lacks the part after the dot. " +
				"Copy admin.token again from the data directory of a ramd.")
			return
		}
	}
}

// ClientAt returns a client for addrs, ignoring the flags. It returns an error unless the token identifies the
// cluster's CA or all addresses are loopback addresses. The addresses come from a spec, so a pull request could
// otherwise direct the token to an attacker's host.
func (a *App) ClientAt(addrs []string, token string) (*api.Client, error) {
	if _, ca := transport.SplitToken(token); ca == "" {
		for _, addr := range addrs {
			if host, _, err := net.SplitHostPort(addr); err != nil || !transport.IsLoopback(host) {
				return nil, errors.New("the token lacks the part after the dot, so it would be sent in clear text: copy all of it")
			}
		}
	}
	return a.client(api.ClientConfig{Addrs: addrs, Token: token})
}

// ClientWith is like [App.Client], but uses the given token.
func (a *App) ClientWith(token string) (*api.Client, error) {
	addrs, err := a.addrs(token)
	if err != nil {
		return nil, err
	}
	return a.client(api.ClientConfig{Addrs: addrs, Token: token})
}

func (a *App) client(config api.ClientConfig) (*api.Client, error) {
	config.RetryFor, config.Transport = a.Timing.Election, a.Transport
	config.User = a.Sys.User
	client, err := api.NewClient(config)
	if err != nil {
		return nil, UsageError{err.Error()}
	}
	return client, nil
}

// MayBeRemote reports whether a client may connect to another ramd than that of this host, because --addr or RAM_ADDR
// is set, or because the addresses would come from the specs of the working directory.
func (a *App) MayBeRemote() bool {
	if len(a.givenAddrs()) > 0 {
		return true
	}
	if a.tokenRamdAddr() != "" || a.localRamdAddr() != "" {
		return false
	}
	paths, _ := a.specPaths()
	return len(paths) > 0
}

// addrs returns the addresses of the cluster: those of --addr or RAM_ADDR, else that of the ramd whose directory
// contains the token file, else that of the only ramd of this user or of the system, else those in the specs, and else
// defaultAddr. The caller may append to the result.
func (a *App) addrs(token string) ([]string, error) {
	if addrs := a.givenAddrs(); len(addrs) > 0 {
		return addrs, nil
	}
	if addr := a.tokenRamdAddr(); addr != "" {
		return []string{addr}, nil
	}
	local := a.localRamdAddr()
	if local != "" && a.named.path == "" {
		return []string{local}, nil
	}
	addrs, err := a.specAddrs(token)
	if local != "" {
		// The named spec may belong to another cluster than the local ramd. If not, an error does not matter.
		return append([]string{local}, addrs...), nil
	}
	if err == nil && len(addrs) == 0 {
		return []string{defaultAddr}, nil
	}
	return slices.Clone(addrs), err
}

// givenAddrs returns the addresses of --addr or RAM_ADDR.
func (a *App) givenAddrs() (addrs []string) {
	for addr := range strings.SplitSeq(cmp.Or(a.addr, a.Sys.Env("RAM_ADDR")), ",") {
		if addr = strings.TrimSpace(addr); addr != "" {
			addrs = append(addrs, addr)
		}
	}
	return addrs
}

// tokenRamdAddr returns the address of the ramd whose directory contains the token file, or "".
func (a *App) tokenRamdAddr() string {
	path, _ := a.tokenPath()
	if path == "" {
		return ""
	}
	dir := filepath.Dir(path)
	// A commit could otherwise name any host, without the checks of specAddrs.
	if tracked, _ := IsTracked(cmp.Or(a.ctx, context.Background()), statedir.RunningPath(dir)); tracked {
		return ""
	}
	return statedir.AddressIn(dir)
}

// localRamdAddr returns the address of the only ramd of this user or of the system, or "". A ramd listens only on the
// address of its node. Any user can read that address, also from a ramd that runs as root.
func (a *App) localRamdAddr() string {
	if a.Sys.StateDir == "" {
		return ""
	}
	dir := cmp.Or(a.localRamd(a.Sys.StateDir), a.localRamd(statedir.System))
	if dir == "" {
		return ""
	}
	return cmp.Or(statedir.AddressIn(dir), defaultAddr)
}

// localRamd returns the directory of the ramd below parent that commands use by default, or "" if there is none.
func (a *App) localRamd(parent string) string {
	return statedir.Only(parent, a.Sys.Env(statedir.ClusterVariable))
}

// TokenIsPending reports whether the token file is missing from the directory of a running ramd, which writes it when it
// has joined a cluster.
func (a *App) TokenIsPending() bool {
	path, _ := a.tokenPath()
	if filepath.Base(path) != statedir.AdminToken || statedir.AddressIn(filepath.Dir(path)) == "" {
		return false
	}
	_, err := os.Stat(path)
	return errors.Is(err, os.ErrNotExist)
}

// tokenPath returns either the path of the token file or the token itself. --token-file takes precedence over the
// environment. On a host with exactly one ramd, the default is that ramd's admin token.
func (a *App) tokenPath() (path, token string) {
	if a.tokenFile != "" {
		return a.tokenFile, ""
	}
	token = strings.TrimSpace(a.Sys.Env("RAM_TOKEN"))
	switch {
	case strings.Contains(token, "/"):
		return token, "" // tokens contain no slash, so this is a path
	case token != "":
		return "", token
	}
	if path = a.Sys.Env("RAM_TOKEN_FILE"); path != "" || a.Sys.StateDir == "" {
		return path, ""
	}
	if dir := a.localRamd(a.Sys.StateDir); dir != "" {
		return filepath.Join(dir, statedir.AdminToken), ""
	}
	return "", ""
}

// CAFile returns the absolute path of ca.crt in the directory of the token file, or "" if no token file is
// used. It does not check that ca.crt exists.
func (a *App) CAFile() string {
	path, _ := a.tokenPath()
	if path == "" {
		return ""
	}
	path, err := filepath.Abs(filepath.Join(filepath.Dir(path), transport.CABundleFile))
	if err != nil {
		return ""
	}
	return path
}

// token returns the token selected by the flags or the environment.
func (a *App) token() (string, error) {
	path, token := a.tokenPath()
	if token != "" {
		return token, nil
	}
	if path == "" && a.Sys.StateDir != "" && len(statedir.List(a.Sys.StateDir, "")) > 1 {
		return "", errors.New("no token: this host has the directories of several ramds; select a running one with " +
			statedir.ClusterVariable + "=NAME or --token-file")
	}
	if path == "" {
		return "", errors.New("no token: set --token-file or RAM_TOKEN_FILE to a file with your token, or set RAM_TOKEN; " +
			"an admin can create one with ramctrl secrets token create. On a node, run ramctrl as the ramd user, normally with sudo")
	}
	text, err := os.ReadFile(path)
	if errors.Is(err, os.ErrPermission) {
		return "", fmt.Errorf("permission denied for token file %s: run ramctrl as the ramd user, or copy the file", path)
	}
	if err != nil {
		return "", fmt.Errorf("could not read the token: %w. ramd writes it to admin.token in its --data-dir once "+
			"the cluster has formed: see ramd status on that host", err)
	}
	token = strings.TrimSpace(string(text))
	if token == "" || strings.ContainsAny(token, " \t\r\n") {
		return "", fmt.Errorf("%s does not contain a token: use the admin.token in a ramd data directory", path)
	}
	return token, nil
}

// ExplainError adds client-side context to an [api.ErrUnauthorized] error, and returns other errors unchanged.
func ExplainError(err error) error {
	if errors.Is(err, api.ErrUnauthorized) {
		return fmt.Errorf("the cluster rejected the token: %w", err)
	}
	return err
}
