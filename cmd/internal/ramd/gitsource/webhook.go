package gitsource

import (
	"bytes"
	"cmp"
	"crypto/hmac"
	"crypto/sha256"
	"encoding/hex"
	"io"
	"net/http"
	"strings"

	"github.com/ramhq/ram/cmd/internal/api"
)

// maxWebhookBytes limits the payload of a webhook, as GitHub does.
const maxWebhookBytes = 25 << 20

// errWebhook is the response to every request that is not authentic, so that it reveals nothing about the configuration.
var errWebhook = api.Errorf(http.StatusUnauthorized,
	"missing or wrong signature: give the webhook the secret in the webhook_secret_file of the source block")

// Webhook requests a fetch if a request is authentic. The payload is not interpreted, because the fetch detects any
// changes; a replayed request is therefore harmless. The error is an *api.Error.
func (l *Loop) Webhook(r *http.Request) error {
	c := l.cfg.Store.Record().Spec
	if c == nil || c.Source == nil || c.Source.WebhookSecretFile == "" {
		return errWebhook
	}
	secret, err := l.cfg.Reader.Host.ReadKeyFile(c.Source.WebhookSecretFile)
	if err != nil {
		l.cfg.Logger.Warn().Err(err).Msg("could not read the secret of the webhook")
		return errWebhook
	}
	if !authentic(r, bytes.TrimSpace(secret)) {
		return errWebhook
	}
	l.Sync()
	return nil
}

// authentic reports whether a request proves knowledge of the secret. GitHub and Gitea send an HMAC-SHA256 of the body,
// and GitLab sends the secret itself.
//
// See https://docs.github.com/en/webhooks/using-webhooks/validating-webhook-deliveries,
// https://docs.gitea.com/usage/webhooks and https://docs.gitlab.com/user/project/integrations/webhooks/.
func authentic(r *http.Request, secret []byte) bool {
	if len(secret) == 0 {
		return false
	}
	if token := r.Header.Get("X-Gitlab-Token"); token != "" {
		return hmac.Equal([]byte(token), secret)
	}
	signature := cmp.Or(strings.TrimPrefix(r.Header.Get("X-Hub-Signature-256"), "sha256="), r.Header.Get("X-Gitea-Signature"))
	want, err := hex.DecodeString(signature)
	if err != nil || len(want) != sha256.Size {
		return false
	}
	mac := hmac.New(sha256.New, secret)
	_, err = io.Copy(mac, io.LimitReader(r.Body, maxWebhookBytes))
	return err == nil && hmac.Equal(mac.Sum(nil), want)
}
