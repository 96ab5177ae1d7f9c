package spec

import (
	"io/fs"
	"net/url"
	"path"
	"slices"
	"time"

	"github.com/Masterminds/semver/v3"
)

// Source is the Git repository whose commits the cluster applies. The label is "git". A commit is checked against the
// source block of the previous revision, so it cannot relax its own rules. Every voter needs git and the files that the
// block refers to.
type Source struct {
	// URL is the address of the repository. It must not contain a password.
	//
	// Allowed: "ssh://USER@HOST/PATH", "USER@HOST:PATH", "https://HOST/PATH", "file:///PATH"
	URL string `json:"url"`
	// Branch is the branch to follow.
	//
	// Default: the default branch of the repository
	Branch string `json:"branch,omitempty"`
	// Tag is a range of semantic versions. The cluster follows the tag with the highest version in it, instead of a
	// branch.
	//
	// Allowed: a range such as "v1.*", "~1.4" or ">=1.2 <2"
	//
	// Default: none
	Tag string `json:"tag,omitempty"`
	// Path is the spec within the repository: a file, or a directory with *.hcl files.
	Path string `json:"path"`
	// VarFiles are files with values of variables, relative to the root of the repository. Later ones take precedence.
	//
	// Default: none
	VarFiles []string `json:"var_files,omitempty"`
	// Interval is the polling interval. A webhook or ramctrl source sync triggers a fetch immediately.
	//
	// Allowed: "1s" or more
	Interval Duration `json:"interval"`
	// Timeout limits the duration of one fetch.
	//
	// Allowed: "1s" or more
	Timeout Duration `json:"timeout"`
	// SSHKeyFile is the absolute path of a private SSH key without a passphrase. Only its owner may read it.
	//
	// Default: none
	SSHKeyFile string `json:"ssh_key_file,omitempty"`
	// KnownHostsFile is the absolute path of a file with the SSH host key of the server. An unknown server is rejected.
	//
	// Default: only /etc/ssh/ssh_known_hosts
	KnownHostsFile string `json:"known_hosts_file,omitempty"`
	// TokenFile is the absolute path of a file with an access token for HTTPS. Only its owner may read it, and its name
	// must contain "token".
	//
	// Default: none
	TokenFile string `json:"token_file,omitempty"`
	// CAFile is the absolute path of a file with the CA certificates for HTTPS.
	//
	// Default: the system's CA certificates
	CAFile string `json:"ca_file,omitempty"`
	// WebhookSecretFile is the absolute path of a file with the secret of the webhook, /api/v1/source/webhook. Only its
	// owner may read it.
	//
	// Default: none; webhook requests are rejected
	WebhookSecretFile string `json:"webhook_secret_file,omitempty"`
	// AllowedSigners is a file in the repository with the keys that may sign commits: lines in ssh-keygen's allowed
	// signers format, and ASCII-armored OpenPGP public keys. Every first-parent commit must be signed by a key that is
	// listed in its parent commit.
	//
	// Default: none; signatures are not checked
	AllowedSigners string `json:"allowed_signers,omitempty"`
	// RequireApprovalFor selects the commits that wait for ramctrl source approve: "destructive" selects all that are not
	// routine, "disruptive" also those that stop or restart a server or interrupt clients, and "all" every change to the
	// spec.
	//
	// Allowed: "destructive", "disruptive", "all"
	RequireApprovalFor string `json:"require_approval_for"`
}

// SourceGit is the label of the source block.
const SourceGit = "git"

// The values of Source.RequireApprovalFor.
const (
	ApproveDestructive = "destructive"
	ApproveDisruptive  = "disruptive"
	ApproveAll         = "all"
)

// NewSource returns a source block with all defaults.
func NewSource() Source {
	return Source{
		Path: ".", Interval: Duration(time.Minute), Timeout: Duration(time.Minute), RequireApprovalFor: ApproveDestructive,
	}
}

// Ref describes the branch or tags that the source follows, such as "branch main".
func (s Source) Ref() string {
	switch {
	case s.Tag != "":
		return "tags " + s.Tag
	case s.Branch != "":
		return "branch " + s.Branch
	}
	return "default branch"
}

// SameRef reports whether both sources follow the same branch or tags at the same URL.
func (s Source) SameRef(other Source) bool { return s.URL == other.URL && s.Ref() == other.Ref() }

// SameFetch reports whether both sources have the same ref, and the same files to authenticate its fetch.
func (s Source) SameFetch(other Source) bool {
	files := func(s Source) [4]string { return [4]string{s.SSHKeyFile, s.KnownHostsFile, s.TokenFile, s.CAFile} }
	return s.SameRef(other) && files(s) == files(other)
}

// Validate returns the problems of a source block that is not part of a spec.
func (s Source) Validate() []Problem {
	var p problems
	s.validate(&p)
	return p
}

const sourcePath = "source." + SourceGit + "."

func (s Source) validate(p *problems) {
	s.validateRemote(p)
	inRepository := func(attribute, name string) {
		if name == "" || !fs.ValidPath(path.Clean(name)) {
			p.errorf(sourcePath+attribute, "write a path relative to the root of the repository",
				"%q is not a path in the repository", name)
		}
	}
	inRepository("path", s.Path)
	for i, name := range s.VarFiles {
		inRepository(indexPath("var_files", i), name)
	}
	if s.AllowedSigners != "" {
		inRepository("allowed_signers", s.AllowedSigners)
	}
	if s.Interval.Std() < time.Second {
		p.errorf(sourcePath+"interval", `write "1s" or more; the default is "1m"`, "interval is %s, which is too short", s.Interval)
	}
	if s.Timeout.Std() < time.Second {
		p.errorf(sourcePath+"timeout", `write "1s" or more; the default is "1m"`, "timeout is %s, which is too short", s.Timeout)
	}
	if known := []string{ApproveDestructive, ApproveDisruptive, ApproveAll}; !slices.Contains(known, s.RequireApprovalFor) {
		p.errorf(sourcePath+"require_approval_for", "write one of "+quotedList(known), "unknown value %q", s.RequireApprovalFor)
	}
}

// validateRemote checks the URL, the branch or tags, and the files with credentials. Errors in the URL use secretf,
// which hides the source line, because the URL may contain a token.
func (s Source) validateRemote(p *problems) {
	scheme, err := GitScheme(s.URL)
	if err != nil {
		p.secretf(sourcePath+"url",
			`write a URL such as "ssh://git@git.example.org/ops/databases.git"; a token belongs in token_file`, "%s",
			err)
	}
	u, parseErr := url.Parse(s.URL)
	hasHTTPSUser := parseErr == nil && scheme == "https" && u.User != nil
	// Forges accept a token as the user name, and the URL is shown to viewers and passed to git as an argument.
	if hasHTTPSUser && s.TokenFile == "" {
		p.secretf(sourcePath+"url", "remove it, or add token_file; a token belongs in that file",
			"the URL has a user name, but there is no token_file")
	}
	if s.Branch != "" && !ValidGitBranch(s.Branch) {
		p.errorf(sourcePath+"branch", `write the name of a branch, such as "main"`, "%q is not a valid branch name", s.Branch)
	}
	if _, err := semver.NewConstraint(s.Tag); s.Tag != "" && err != nil {
		p.errorf(sourcePath+"tag", `write a range such as "v1.*" or ">=1.2 <2"`, "%q is not a range of semantic versions", s.Tag)
	}
	if s.Branch != "" && s.Tag != "" {
		p.errorf(sourcePath+"tag", "remove branch or tag", "a source follows either a branch or tags")
	}
	for _, f := range []struct{ attribute, file, scheme string }{
		{"ssh_key_file", s.SSHKeyFile, "ssh"},
		{"known_hosts_file", s.KnownHostsFile, "ssh"},
		{"token_file", s.TokenFile, "https"},
		{"ca_file", s.CAFile, "https"},
		// The webhook works with any transport.
		{"webhook_secret_file", s.WebhookSecretFile, scheme},
	} {
		switch {
		case f.file == "":
		case !path.IsAbs(f.file):
			p.errorf(sourcePath+f.attribute, "write the absolute path of a file on the hosts, usually in /etc/ram",
				"%s %q is not an absolute path", f.attribute, f.file)
		case err == nil && f.scheme != scheme:
			p.errorf(sourcePath+f.attribute, "remove it, or change the url", "%s applies only to an %s URL", f.attribute, f.scheme)
		}
	}
}
