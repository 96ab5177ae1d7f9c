package daemon

import (
	"context"
	"errors"
	"slices"
	"strings"
	"time"

	"github.com/rs/zerolog"

	"github.com/ramhq/ram/cmd/internal/base/clusterkey"
	"github.com/ramhq/ram/cmd/internal/base/password"
	"github.com/ramhq/ram/cmd/internal/base/transport"
	"github.com/ramhq/ram/cmd/internal/node/local"
	"github.com/ramhq/ram/reconcile/state"
)

// keyFiles reads the cluster key file and the certificate of the api block.
type keyFiles struct {
	key         *clusterkey.File // nil if this host has none
	credentials *transport.Credentials
	record      func() *state.Record
}

// keyState describes the cluster key and the certificates of this ramd.
type keyState struct {
	// keys are the contents of the key file. During a rotation it has two keys, the newest first. Reports contain only
	// their IDs.
	keys                 []string
	keyID, previousKeyID string
	lacksPasswordKey     bool
	// retiredPasswords was determined for the spec and the password key that follow it.
	retiredPasswords []string
	revision         uint64
	passwordKey      string

	certificates        []state.Certificate
	certificateProblem  string
	expiringCertificate state.CertificateUse
}

// keyFilesInterval is how often the files are checked for changes.
const keyFilesInterval = time.Second

// newCheck returns the periodic check of the files.
func (f keyFiles) newCheck(log zerolog.Logger) local.Worker {
	return local.NewCheck(local.CheckConfig[struct{}, keyState]{
		Name: "the cluster key and the certificates", Log: log, Interval: keyFilesInterval, Measure: f.read,
		Report: func(r *state.Report, latest local.Result[struct{}, keyState]) { latest.Value.addTo(r) },
	})
}

func (f keyFiles) read(_ context.Context, _ struct{}, previous keyState) (keyState, error) {
	s := keyState{keys: f.key.Keys(), keyID: previous.keyID, previousKeyID: previous.previousKeyID}
	// Deriving an ID is expensive, so that is done only for new keys.
	if !slices.Equal(s.keys, previous.keys) {
		s.keyID, s.previousKeyID = keyIDAt(s.keys, 0), keyIDAt(s.keys, 1)
	}
	// The file also has the key that decrypts the spec's passwords, which should match the one in the cluster state.
	rec := f.record()
	s.revision = rec.Revision
	s.passwordKey = rec.Secrets.PasswordKey
	// Decrypting every password is expensive too.
	s.retiredPasswords = previous.retiredPasswords
	if s.revision != previous.revision || s.passwordKey != previous.passwordKey {
		s.retiredPasswords = retiredPasswords(rec)
	}
	if s.keyID != "" && s.passwordKey != "" {
		s.lacksPasswordKey = lacksPasswordKey(f.key.PasswordKeys(), rec, s.retiredPasswords)
	}

	s.certificates = certificatesInUse(f.credentials, time.Now())
	if err := f.credentials.ClientCertificateProblem(); err != nil {
		s.certificateProblem = err.Error()
		if errors.As(err, new(transport.ExpiryError)) {
			s.expiringCertificate = state.ForClients
		}
	}
	return s, nil
}

// lacksPasswordKey returns state.Report.LacksPasswordKey for the password keys of a file, of which the last is the current
// one. retired names the roles whose password needs a retired key.
func lacksPasswordKey(inFile []string, rec *state.Record, retired []string) bool {
	if len(inFile) == 0 || inFile[len(inFile)-1] != rec.Secrets.PasswordKey {
		return true
	}
	if len(retired) == 0 {
		return false
	}
	return slices.ContainsFunc(rec.Secrets.PasswordKeys(), func(key string) bool { return !slices.Contains(inFile, key) })
}

// retiredPasswords returns state.Report.RetiredPasswords.
func retiredPasswords(rec *state.Record) (roles []string) {
	if rec.Spec == nil {
		return nil
	}
	for _, r := range rec.Spec.Roles {
		if r.HasPassword() && password.IsFor(strings.Fields(rec.Secrets.RetiredPasswordKeys), r.Password) {
			roles = append(roles, r.Name)
		}
	}
	return roles
}

// keyIDAt returns the ID of keys[i], or "" if there is no such key.
func keyIDAt(keys []string, i int) string {
	if i >= len(keys) {
		return ""
	}
	id, _ := transport.CAIDOf(keys[i]) // a valid key is long enough
	return id
}

func (s keyState) addTo(r *state.Report) {
	r.KeyID = s.keyID
	r.PreviousKeyID = s.previousKeyID
	r.LacksPasswordKey = s.lacksPasswordKey
	r.RetiredPasswords = s.retiredPasswords
	r.Certificates = s.certificates
	r.CertificateProblem = s.certificateProblem
	r.ExpiringCertificate = s.expiringCertificate
}

// certificatesInUse returns the certificates of this ramd; nil before it belongs to a cluster.
func certificatesInUse(c *transport.Credentials, now time.Time) []state.Certificate {
	e, err := c.Expiry()
	if err != nil {
		return nil
	}
	return []state.Certificate{
		state.NewCertificate(state.ForMembers, "", e.Members, now),
		state.NewCertificate(state.ForClients, e.File, e.Clients, now),
	}
}
