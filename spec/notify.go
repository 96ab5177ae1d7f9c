package spec

import (
	"errors"
	"fmt"
	"net/url"
	"path"
	"slices"
	"strings"
	"unicode"
)

// Notify sends notifications of cluster events. The label is its name. Exactly one of url, url_file and command is
// required. Delivery is at least once: the leader retries each event until the receiver accepts it.
type Notify struct {
	Name string `json:"name"`
	// URL is the webhook URL. Viewers can read the spec, so use URLFile for a secret URL such as a Slack webhook.
	//
	// Allowed: a URL that begins with "https://" or "http://"
	//
	// Default: none
	URL string `json:"url,omitempty"`
	// URLFile is the absolute path of a file that contains the webhook's address. It must exist on every voter and be
	// readable only by root.
	//
	// Default: none
	URLFile string `json:"url_file,omitempty"`
	// Format is the payload format. "json" contains all fields of the events; "slack" also works with Mattermost and
	// other Slack-compatible webhooks; "alertmanager" is for the /api/v2/alerts endpoint of Prometheus Alertmanager.
	// "github", "gitlab" and "gitea" set commit statuses for the Git source; URL is then the repository's address in
	// the forge's API.
	//
	// Allowed: "json", "slack", "alertmanager", "github", "gitlab", "gitea"
	Format string `json:"format"`
	// TokenFile is the absolute path of a file with an access token, which is sent as a bearer token. It is required
	// for commit statuses. The file must exist on every voter, be readable only by its owner, and have "token" in its
	// name.
	//
	// Default: none
	TokenFile string `json:"token_file,omitempty"`
	// Command is an executable and its arguments. It receives the events as JSON on standard input, and runs as
	// PostgreSQL's system user with a timeout of 30 seconds. Each host must allow the executable.
	//
	// Default: none
	Command []string `json:"command,omitempty"`
	// Events are the event types to send. "backup" and "sync" cover problems only; "all" covers everything that ramctrl
	// events shows.
	//
	// Allowed: "failover", "switchover", "quorum", "sync", "node", "backup", "archive", "disk", "health", "source",
	// "all"
	Events []string `json:"events"`
}

// The values of Notify.Format.
const (
	NotifyJSON         = "json"
	NotifySlack        = "slack"
	NotifyAlertmanager = "alertmanager"
	NotifyGitHub       = "github"
	NotifyGitLab       = "gitlab"
	NotifyGitea        = "gitea"
)

// The values of Notify.Events.
const (
	NotifyFailover   = "failover"
	NotifySwitchover = "switchover"
	NotifyQuorum     = "quorum"
	NotifySync       = "sync"
	NotifyNode       = "node"
	NotifyBackup     = "backup"
	NotifyArchive    = "archive"
	NotifyDisk       = "disk"
	NotifyHealth     = "health"
	NotifySource     = "source"
	NotifyAll        = "all"
)

// NewNotify returns a notify block with all defaults. The default events are those that warrant paging an operator.
func NewNotify(name string) Notify {
	return Notify{
		Name: name, Format: NotifyJSON,
		Events: []string{NotifyFailover, NotifyQuorum, NotifySync, NotifyBackup, NotifyArchive, NotifyDisk, NotifyHealth},
	}
}

// SetsCommitStatus reports whether the receiver is a Git forge, which receives commit statuses instead of events.
func (n Notify) SetsCommitStatus() bool {
	return n.Format == NotifyGitHub || n.Format == NotifyGitLab || n.Format == NotifyGitea
}

// validateToken checks token_file, and that a receiver of commit statuses has no events attribute.
func (n Notify) validateToken(p *problems, at string) {
	const example = `write token_file = "/etc/ram/forge.token"`
	switch {
	case n.TokenFile == "" && n.SetsCommitStatus():
		p.errorf(at, example, "notify %q needs a token to set commit statuses", n.Name)
	case n.TokenFile != "" && !path.IsAbs(n.TokenFile):
		p.errorf(at+".token_file", example, "token_file %q is not an absolute path", n.TokenFile)
	case n.TokenFile != "" && len(n.Command) > 0:
		p.errorf(at+".token_file", "remove it", "token_file cannot be used with command")
	}
	// An omitted attribute has been replaced by its default, so only another value shows that it was written.
	if n.SetsCommitStatus() && !slices.Equal(n.Events, NewNotify(n.Name).Events) {
		p.errorf(at+".events", "remove it", "the format %q reports commit statuses, not events", n.Format)
	}
}

func (c *Cluster) validateNotify(p *problems) {
	paths := blockPaths("notify", c.Notify, func(n Notify) string { return n.Name })
	names := usedNames{}
	for i, n := range c.Notify {
		at := paths[i]
		validateName(p, at, "notify block", n.Name)
		names.claim(p, at, "notify block", "notify blocks", n.Name)
		n.validateReceiver(p, at)
		n.validateToken(p, at)
		n.validateEvents(p, at+".events")
	}
}

func (n Notify) validateReceiver(p *problems, at string) {
	receivers := 0
	for _, written := range []bool{n.URL != "", n.URLFile != "", len(n.Command) > 0} {
		if written {
			receivers++
		}
	}
	if receivers != 1 {
		p.errorf(at, `write one of url, url_file and command, such as url_file = "/etc/ram/slack.url"`,
			"notify %q must have exactly one receiver, but has %d", n.Name, receivers)
	}
	if n.URL != "" {
		validateNotifyURL(p, at+".url", n.URL)
	}
	if n.URLFile != "" && !path.IsAbs(n.URLFile) {
		p.errorf(at+".url_file", `write an absolute path, such as "/etc/ram/slack.url"`,
			"url_file %q is not an absolute path", n.URLFile)
	}
	validateCommand(p, at+".command", n.Command)
	switch known := []string{NotifyJSON, NotifySlack, NotifyAlertmanager, NotifyGitHub, NotifyGitLab, NotifyGitea}; {
	case !slices.Contains(known, n.Format):
		p.errorf(at+".format", "write one of "+quotedList(known), "unknown format %q", n.Format)
	case len(n.Command) > 0 && n.Format != NotifyJSON:
		p.errorf(at+".format", "remove it", "a command always receives JSON")
	}
}

// validateCommand checks an executable and its arguments. An empty command is accepted. at is the path of the
// attribute, whose last part is its name.
func validateCommand(p *problems, at string, command []string) {
	if len(command) > 0 && !path.IsAbs(command[0]) {
		p.errorf(at,
			fmt.Sprintf(`write the absolute path of the executable, such as %s = ["/usr/local/bin/page"]`, at[strings.LastIndex(at, ".")+1:]),
			"%q is not an absolute path", command[0])
	}
	for i, argument := range command {
		if u, err := ParseHTTPURL(argument); err == nil && (urlContainsSecret(u) || pathContainsSecret(u.Path)) {
			p.secretf(indexPath(at, i), "make the command read it from a file",
				"this URL appears to contain a secret, and viewers can read the spec")
		}
	}
}

func (n Notify) validateEvents(p *problems, at string) {
	if len(n.Events) == 0 {
		p.errorf(at, "remove it to use the default events", "events is empty, so this receiver would never be notified")
	}
	known := []string{
		NotifyFailover, NotifySwitchover, NotifyQuorum, NotifySync, NotifyNode, NotifyBackup, NotifyArchive,
		NotifyDisk, NotifyHealth, NotifySource, NotifyAll,
	}
	for i, event := range n.Events {
		if !slices.Contains(known, event) {
			p.errorf(indexPath(at, i), "write one or more of "+quotedList(known), "unknown event type %q", event)
		} else if slices.Contains(n.Events[:i], event) {
			p.errorf(indexPath(at, i), "remove the duplicate", "events lists %q twice", event)
		}
	}
}

var errHTTPURL = errors.New("not an HTTP or HTTPS URL")

// ParseHTTPURL parses an HTTP or HTTPS URL, and returns an error for anything else. The error does not quote the
// text, which may be a secret.
func ParseHTTPURL(text string) (*url.URL, error) {
	u, err := url.Parse(text)
	if err != nil || u.Host == "" {
		return nil, errHTTPURL
	}
	if u.Scheme != "https" && u.Scheme != "http" {
		return nil, errHTTPURL
	}
	return u, nil
}

// validateNotifyURL never quotes the URL, which may be a secret.
func validateNotifyURL(p *problems, at, text string) {
	u, err := ParseHTTPURL(text)
	switch {
	case err != nil:
		p.secretf(at, `write a URL such as "https://alertmanager.example.org/api/v2/alerts"`, "this is not an HTTP or HTTPS URL")
	case urlContainsSecret(u) || pathContainsSecret(u.Path):
		p.secretf(at, `store the URL in a file with mode 0600 on every voter, and set url_file = "/etc/ram/slack.url"`,
			"this URL appears to contain a secret, and viewers can read the spec")
	}
}

// secretLength is the minimum length at which an alphanumeric word is assumed to be a secret. The secret in a Slack
// webhook URL has 24 characters.
const secretLength = 16

// pathContainsSecret reports whether a URL path has a random-looking component, as the webhooks of chat services do.
func pathContainsSecret(path string) bool {
	words := strings.FieldsFunc(path, func(r rune) bool { return !unicode.IsLetter(r) && !unicode.IsDigit(r) })
	return slices.ContainsFunc(words, func(word string) bool {
		return len(word) >= secretLength && strings.ContainsFunc(word, unicode.IsLetter) &&
			strings.ContainsFunc(word, unicode.IsDigit)
	})
}
