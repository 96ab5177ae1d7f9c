package notifier

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"time"
	"unicode"

	"github.com/ramhq/ram/cmd/internal/base/buildinfo"
	"github.com/ramhq/ram/pg/base/secretfile"
	"github.com/ramhq/ram/pg/base/sysuser"
	"github.com/ramhq/ram/pg/instance/program"
	"github.com/ramhq/ram/reconcile/monitor/notify"
	"github.com/ramhq/ram/spec"
	"github.com/ramhq/ram/spec/hostfile"
)

const (
	requestTimeout = 10 * time.Second
	commandTimeout = 30 * time.Second
	// maxResponseBytes limits the bytes read from a response.
	maxResponseBytes = 2000
	// maxLine limits the bytes of a response that are shown. The spec's author chooses the URL, and must not be able to
	// read whole responses from a service that only this host can reach.
	maxLine = 200
)

// Sender delivers messages to receivers from this host.
type Sender struct {
	Transport http.RoundTripper
	// Host restricts the commands and files that a spec may name.
	Host hostfile.Host
	// Witness is set if PostgreSQL does not run here.
	Witness bool
	// User returns the system user that commands run as. It is never root.
	User func() (sysuser.User, error)
}

// Send delivers a message and returns the response. For a command, that is its output. For a URL, it is the HTTP status
// or, if the status is an error, the first line of the body. The error is visible to viewers, so it contains no part of
// a secret URL and no command output. The response is shown only to users who may send test messages.
func (s Sender) Send(ctx context.Context, n spec.Notify, m notify.Message) (reply string, err error) {
	if len(n.Command) > 0 {
		return s.run(ctx, n, m)
	}
	if n.SetsCommitStatus() {
		return s.setStatuses(ctx, n, m)
	}
	body, err := m.Body(n.Format)
	if err != nil {
		return "", err
	}
	return s.request(ctx, n, http.MethodPost, "", body)
}

// Check returns an error if this host lacks or forbids a file or command that a block needs. It sends nothing.
func (s Sender) Check(n spec.Notify) error {
	if len(n.Command) > 0 {
		_, err := s.user(n)
		return err
	}
	_, _, err := s.target(n)
	return err
}

// target returns the address of a receiver and its token, which is empty if the block has no token_file.
func (s Sender) target(n spec.Notify) (to *url.URL, token string, err error) {
	to, err = s.address(n)
	if err != nil || n.TokenFile == "" {
		return to, "", err
	}
	token, err = s.Host.ReadToken(n.TokenFile)
	return to, token, err
}

// statusError is a response with an error status.
type statusError struct {
	error
	code int
}

// request sends a request to the address of a receiver, followed by subpath.
func (s Sender) request(ctx context.Context, n spec.Notify, method, subpath string, body []byte) (string, error) {
	to, token, err := s.target(n)
	if err != nil {
		return "", err
	}
	hide := func(text string) string {
		if token != "" {
			text = strings.ReplaceAll(text, token, "...")
		}
		if n.URLFile != "" {
			text = redactURL(text, to)
		}
		return text
	}
	if subpath != "" {
		to = to.JoinPath(subpath)
	}
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	request, err := http.NewRequestWithContext(ctx, method, to.String(), bytes.NewReader(body))
	if err != nil {
		return "", errors.New("invalid URL")
	}
	request.Header.Set("Content-Type", "application/json")
	request.Header.Set("User-Agent", "ramd/"+buildinfo.Version)
	if token != "" {
		request.Header.Set("Authorization", "Bearer "+token)
	}
	client := http.Client{
		Transport:     s.Transport,
		CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
	}
	response, err := client.Do(request)
	if err != nil {
		if failed, ok := errors.AsType[*url.Error](err); ok {
			err = failed.Err // strip the URL
		}
		if failed, ok := errors.AsType[*net.OpError](err); ok {
			err = failed.Err
		}
		if ctx.Err() != nil {
			return "", fmt.Errorf("%s did not respond within %s", to.Host, requestTimeout)
		}
		return "", fmt.Errorf("%s cannot be reached: %s", to.Host, firstLine(hide(err.Error()))) // err may quote a non-HTTP response
	}
	defer response.Body.Close()
	status := strings.TrimSpace(fmt.Sprintf("HTTP %d %s", response.StatusCode, http.StatusText(response.StatusCode)))
	switch {
	case response.StatusCode < 300:
		return status, nil
	case response.StatusCode < 400:
		return "", fmt.Errorf("%s returned %s: ramd does not follow redirects; configure the new URL", to.Host, status)
	}
	text, _ := io.ReadAll(io.LimitReader(response.Body, maxResponseBytes))
	return firstLine(hide(string(text))), statusError{fmt.Errorf("%s returned %s", to.Host, status), response.StatusCode}
}

// firstLine returns the first line of a text, and at most maxLine bytes of it.
func firstLine(text string) string {
	line, _, _ := strings.Cut(strings.TrimSpace(text), "\n")
	return strings.TrimSpace(strings.ToValidUTF8(line[:min(len(line), maxLine)], ""))
}

// address returns the URL of a receiver. Its errors never include the content of url_file.
func (s Sender) address(n spec.Notify) (*url.URL, error) {
	text := n.URL
	if n.URLFile != "" {
		if err := s.Host.CheckKeyFile(n.URLFile); err != nil {
			return nil, err
		}
		content, err := secretfile.Read(n.URLFile)
		if errors.Is(err, fs.ErrNotExist) {
			return nil, fmt.Errorf("there is no file %s: write the URL into it, and run chmod 0600", n.URLFile)
		}
		if err != nil {
			return nil, fmt.Errorf("url_file %s cannot be used: %w", n.URLFile, err)
		}
		if err := s.Host.CheckContent(n.URLFile, content); err != nil {
			return nil, err
		}
		text = strings.TrimSpace(string(content))
	}
	to, err := spec.ParseHTTPURL(text)
	if err != nil {
		return nil, fmt.Errorf("%s does not contain a valid URL: write one line that begins with https://", n.URLFile)
	}
	return to, nil
}

// minSecret is the minimum length of a URL component that is treated as a secret.
const minSecret = 6

// redactURL removes every part of a URL except the host from text. Some servers echo the URL in their responses.
func redactURL(text string, address *url.URL) string {
	secrets := []string{address.String(), address.RequestURI()}
	words := func(s string) []string {
		return strings.FieldsFunc(s, func(r rune) bool { return !unicode.IsLetter(r) && !unicode.IsDigit(r) })
	}
	secrets = slices.Concat(secrets, words(address.Path), words(address.RawQuery), words(address.User.String()))
	slices.SortFunc(secrets, func(a, b string) int { return len(b) - len(a) })
	for _, secret := range secrets {
		if len(secret) >= minSecret {
			text = strings.ReplaceAll(text, secret, "...")
		}
	}
	return text
}

// user returns the system user that runs a block's command, if the host allows it.
func (s Sender) user(n spec.Notify) (sysuser.User, error) {
	if err := s.Host.CheckCommand(n.Command[0], s.Witness); err != nil {
		return sysuser.User{}, err
	}
	return s.User()
}

func (s Sender) run(ctx context.Context, n spec.Notify, m notify.Message) (string, error) {
	as, err := s.user(n)
	if err != nil {
		return "", err
	}
	body, err := m.Body(spec.NotifyJSON)
	if err != nil {
		return "", err
	}
	return program.Line(n.Command).Run(ctx, as, commandTimeout, bytes.NewReader(append(body, '\n')))
}
