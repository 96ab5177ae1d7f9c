package spec

import (
	"errors"
	"net/url"
	"regexp"
	"slices"
	"strings"
	"unicode"
)

var (
	// scpLikeURL matches user@host:path. A user is required, which distinguishes it from a path and from the syntax of
	// Git's remote helpers, transport::address.
	scpLikeURL = regexp.MustCompile(`^\w[\w.-]*@\w[\w.-]*:[\w/~][\w/~.+@-]*$`)
	gitURLHost = regexp.MustCompile(`^(\w[\w.-]*|[0-9a-fA-F:]+)$`)
	gitURLUser = regexp.MustCompile(`^(\w[\w.+-]*)?$`)
	gitBranch  = regexp.MustCompile(`^\w[\w+@-]*([./][\w+@-]+)*$`)
)

// GitScheme returns the transport of a Git URL: "ssh", "https" or "file". It rejects every other transport, and URLs
// with a part that git or ssh could interpret as an option. The error does not quote the URL, which may contain a
// password.
//
// See https://git-scm.com/docs/git-fetch#_git_urls.
func GitScheme(text string) (string, error) {
	if scpLikeURL.MatchString(text) {
		return "ssh", nil
	}
	u, err := url.Parse(text)
	isURL := err == nil && strings.HasPrefix(text, u.Scheme+"://")
	if !isURL || !slices.Contains([]string{"ssh", "https", "file"}, u.Scheme) {
		return "", errors.New("the URL must begin with ssh://, https:// or file://, or have the form user@host:path")
	}
	if _, hasPassword := u.User.Password(); hasPassword || strings.ContainsAny(text, "?#") {
		return "", errors.New("the URL must not contain a password, a query or a fragment")
	}
	switch {
	case len(u.Path) < 2 || strings.ContainsFunc(u.Path, unicode.IsControl):
		return "", errors.New("the URL has no valid repository path")
	case u.Scheme == "file" && (u.Host != "" || u.User != nil):
		return "", errors.New("a file URL must have three slashes, as in file:///srv/git/databases.git")
	case u.Scheme != "file" && (!gitURLHost.MatchString(u.Hostname()) || !gitURLUser.MatchString(u.User.Username())):
		return "", errors.New("the URL has no valid host or user name")
	}
	return u.Scheme, nil
}

// ValidGitBranch reports whether name is a branch name that has no special meaning in a refspec or on a command line.
func ValidGitBranch(name string) bool {
	return gitBranch.MatchString(name) && !strings.HasSuffix(name, ".lock")
}
