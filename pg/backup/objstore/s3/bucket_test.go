package s3

import (
	"crypto/sha1"
	"crypto/sha256"
	"encoding/pem"
	"errors"
	"fmt"
	"io"
	"log"
	"net/http"
	"net/http/httptest"
	"net/url"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ramhq/ram/pg/backup/objstore"
)

const configText = `
# a comment
[default]
region = eu-north-1
[profile  static]
aws_access_key_id = from-config
aws_secret_access_key = a=b # a comment
s3 =
  region = not-here
[profile role]
role_arn = arn:aws:iam::1:role/backup
source_profile = static
external_id = 42
[profile process]
credential_process = echo '{"Version": 1, "AccessKeyId": "from-process", "SecretAccessKey": "s", "Expiration": "2100-01-02T03:04:05Z"}'
[profile garbled]
credential_process = echo '{"Version": 1, "SecretAccessKey": "hunter2"'
[profile sso]
sso_start_url = https://example.com
sso_region = eu-north-1
sso_account_id = 1
sso_role_name = backup
`

// services simulates the metadata services and the token service.
func services(w http.ResponseWriter, r *http.Request) {
	const credentials = `{"Code": "Success", "AccessKeyId": %q, "SecretAccessKey": "s", "Token": "t", "Expiration": "2100-01-02T03:04:05Z"}`
	_ = r.ParseForm()
	switch {
	case r.Method == http.MethodPut && r.URL.Path == "/latest/api/token" && r.Header.Get("X-Aws-Ec2-Metadata-Token-Ttl-Seconds") != "":
		w.Header().Set("X-Aws-Ec2-Metadata-Token-Ttl-Seconds", "300")
		fmt.Fprint(w, "session")
	case strings.HasSuffix(r.URL.Path, "/security-credentials/") && r.Header.Get("X-Aws-Ec2-Metadata-Token") == "session":
		fmt.Fprint(w, "machine")
	case strings.HasSuffix(r.URL.Path, "/security-credentials/machine") && r.Header.Get("X-Aws-Ec2-Metadata-Token") == "session":
		fmt.Fprintf(w, credentials, "from-instance")
	case r.URL.Path == "/container" && r.Header.Get("Authorization") == "pass":
		fmt.Fprintf(w, credentials, "from-container")
	case r.Form.Get("Action") == "AssumeRole" && strings.Contains(r.Header.Get("Authorization"), "/sts/aws4_request"):
		id := strings.Split(r.Header.Get("Authorization"), "/")[0]
		id = id[strings.Index(id, "=")+1:] + "+" + r.Form.Get("RoleArn") + "+" + r.Form.Get("ExternalId")
		fmt.Fprintf(w, `<AssumeRoleResponse xmlns="x"><AssumeRoleResult><Credentials><AccessKeyId>%s</AccessKeyId><SecretAccessKey>s</SecretAccessKey><SessionToken>t</SessionToken><Expiration>2100-01-02T03:04:05Z</Expiration></Credentials></AssumeRoleResult></AssumeRoleResponse>`, id)
	case r.Form.Get("Action") == "AssumeRoleWithWebIdentity" && r.Form.Get("WebIdentityToken") == "jwt":
		fmt.Fprintf(w, `<AssumeRoleWithWebIdentityResponse><AssumeRoleWithWebIdentityResult><Credentials><AccessKeyId>from-token</AccessKeyId><SecretAccessKey>s</SecretAccessKey><SessionToken>t</SessionToken><Expiration>2100-01-02T03:04:05Z</Expiration></Credentials></AssumeRoleWithWebIdentityResult></AssumeRoleWithWebIdentityResponse>`)
	case r.URL.Path == "/federation/credentials" && r.Header.Get("X-Amz-Sso_bearer_token") == "signed-in":
		fmt.Fprint(w, `{"roleCredentials": {"accessKeyId": "from-sso", "secretAccessKey": "s", "sessionToken": "t", "expiration": 4102444800000}}`)
	case r.URL.Path == "/missing":
		w.WriteHeader(http.StatusNotFound)
	default:
		w.WriteHeader(http.StatusForbidden)
		fmt.Fprint(w, `<ErrorResponse><Error><Code>AccessDenied</Code><Message>no</Message></Error></ErrorResponse>`)
	}
}

// isolate removes the machine's AWS settings, and returns a home directory with the given files below .aws.
func isolate(t *testing.T, files map[string]string) (home string) {
	t.Helper()
	for _, setting := range os.Environ() {
		if name, _, _ := strings.Cut(setting, "="); strings.HasPrefix(name, "AWS_") {
			t.Setenv(name, "")
			os.Unsetenv(name)
		}
	}
	home = t.TempDir()
	t.Setenv("HOME", home)
	t.Setenv("AWS_CONFIG_FILE", home+"/.aws/config")
	t.Setenv("AWS_SHARED_CREDENTIALS_FILE", home+"/.aws/credentials")
	for name, text := range files {
		writeFile(t, filepath.Join(home, ".aws", name), text)
	}
	return home
}

func writeFile(t *testing.T, path, text string) {
	t.Helper()
	if err := errors.Join(os.MkdirAll(filepath.Dir(path), 0o700), os.WriteFile(path, []byte(text), 0o600)); err != nil {
		t.Fatal(err)
	}
}

func setenv(t *testing.T, settings string) {
	for setting := range strings.FieldsSeq(settings) {
		name, value, _ := strings.Cut(setting, "=")
		t.Setenv(name, value)
	}
}

const staticKeys = "AWS_ACCESS_KEY_ID=from-env AWS_SECRET_ACCESS_KEY=hunter2"

func openURL(t *testing.T, name, query string) (*bucket, error) {
	t.Helper()
	parameters, err := url.ParseQuery(query)
	if err != nil {
		t.Fatal(err)
	}
	b, err := open(name, parameters)
	if err != nil {
		return nil, err
	}
	t.Cleanup(b.Close)
	return b.(*bucket), nil
}

// handler is a transport that needs no network.
type handler func(http.ResponseWriter, *http.Request)

func (h handler) RoundTrip(r *http.Request) (*http.Response, error) {
	w := httptest.NewRecorder()
	h(w, r)
	return w.Result(), nil
}

// openWith returns a bucket whose requests go to a handler.
func openWith(t *testing.T, query string, h handler) *bucket {
	t.Helper()
	b, err := openURL(t, "b-1", query)
	if err != nil {
		t.Fatal(err)
	}
	b.http.Transport = h
	return b
}

// sentBy opens a bucket, creates an object, and returns the HTTP request that was sent.
func sentBy(t *testing.T, name, query string) (sent *http.Request, err error) {
	t.Helper()
	b, err := openURL(t, name, query)
	if err != nil {
		return nil, err
	}
	b.http.Transport = handler(func(_ http.ResponseWriter, r *http.Request) { sent = r })
	err = b.Put(t.Context(), "x", []byte("content"), objstore.WriteOptions{})
	return sent, err
}

func keyOf(r *http.Request) string {
	_, credential, _ := strings.Cut(r.Header.Get("Authorization"), "Credential=")
	return regexp.MustCompile(`/\d{8}/.*`).ReplaceAllString(credential, "")
}

func TestCredentialSourcesMatchTheAWSCLI(t *testing.T) {
	server := httptest.NewServer(http.HandlerFunc(services))
	defer server.Close()
	const role = "arn:aws:iam::1:role/backup"
	container := "AWS_CONTAINER_AUTHORIZATION_TOKEN=pass AWS_CONTAINER_CREDENTIALS_FULL_URI=" + server.URL
	for _, test := range []struct{ rule, environment, query, key, failure string }{
		{rule: "environment variables take precedence over AWS_PROFILE", environment: staticKeys + " AWS_PROFILE=static", key: "from-env"},
		{rule: "a profile in the URL takes precedence over the environment", environment: staticKeys, query: "profile=static", key: "from-config"},
		{rule: "a profile from AWS_PROFILE", environment: "AWS_PROFILE=both", key: "from-credentials"},
		{rule: "a missing profile", query: "profile=none", failure: "profile, none"},
		{rule: "a role in a profile", query: "profile=role", key: "from-config+" + role + "+42"},
		{rule: "a role in the URL", query: "profile=static&role=" + role, key: "from-config+" + role + "+"},
		{rule: "credential_process", query: "profile=process", key: "from-process"},
		{rule: "errors omit the output of credential_process", query: "profile=garbled", failure: "not valid JSON"},
		{rule: "single sign-on", query: "profile=sso", key: "from-sso"},
		{rule: "a web identity token", environment: "AWS_WEB_IDENTITY_TOKEN_FILE=~/.aws/token AWS_ROLE_ARN=" + role, key: "from-token"},
		{rule: "the role of a container", environment: container + "/container", key: "from-container"},
		{rule: "a missing credential service is not a missing object", environment: container + "/missing", failure: "credentials: "},
		{rule: "the instance role is the last resort", key: "from-instance"},
		{rule: "the instance role can be disabled", environment: "AWS_EC2_METADATA_DISABLED=true", failure: "credentials: "},
		{rule: "anonymous requests need no credentials", environment: "AWS_EC2_METADATA_DISABLED=true", query: "anonymous=true"},
	} {
		t.Run(test.rule, func(t *testing.T) {
			home := isolate(t, map[string]string{
				"config": configText, "credentials": "[both]\naws_access_key_id=from-credentials\naws_secret_access_key=s\n", "token": "jwt",
				fmt.Sprintf("sso/cache/%x.json", sha1.Sum([]byte("https://example.com"))): `{"accessToken": "signed-in", "expiresAt": "2100-01-01T00:00:00Z"}`,
			})
			for _, name := range []string{"AWS_ENDPOINT_URL_STS", "AWS_ENDPOINT_URL_SSO", "AWS_EC2_METADATA_SERVICE_ENDPOINT"} {
				t.Setenv(name, server.URL)
			}
			setenv(t, strings.ReplaceAll(test.environment, "~", home))
			sent, err := sentBy(t, "b-1", "region=eu-north-1&"+test.query)
			switch {
			case err == nil && (test.failure != "" || keyOf(sent) != test.key):
				t.Errorf("signed with %q; want %q%s", keyOf(sent), test.key, test.failure)
			case err != nil && (test.failure == "" || !strings.Contains(err.Error(), test.failure) ||
				strings.Contains(err.Error(), "hunter2") || errors.Is(err, objstore.ErrNotFound)):
				t.Errorf("%v; want %s%q", err, test.key, test.failure)
			}
		})
	}
}

func TestReplacedCredentialsFileIsReadAgain(t *testing.T) {
	const format = "[default]\naws_access_key_id=%s\naws_secret_access_key=s\n"
	home := isolate(t, map[string]string{"credentials": fmt.Sprintf(format, "old")})
	var keys []string
	b := openWith(t, "region=eu-north-1", func(w http.ResponseWriter, r *http.Request) {
		if keys = append(keys, keyOf(r)); len(keys) > 1 && keyOf(r) == "old" {
			w.WriteHeader(http.StatusForbidden)
			fmt.Fprint(w, "<Error><Code>InvalidAccessKeyId</Code></Error>")
		}
	})
	for range 2 {
		if err := b.Delete(t.Context(), "x"); err != nil {
			t.Error(err)
		}
		writeFile(t, home+"/.aws/credentials", fmt.Sprintf(format, "new"))
	}
	if want := []string{"old", "old", "new"}; !slices.Equal(keys, want) {
		t.Errorf("signed with %v, want %v", keys, want)
	}
}

func TestProfileSetsEndpointAndCA(t *testing.T) {
	var requests atomic.Int64
	server := httptest.NewUnstartedServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) { requests.Add(1) }))
	server.Config.ErrorLog = log.New(io.Discard, "", 0)
	server.StartTLS()
	defer server.Close()
	ca := filepath.Join(t.TempDir(), "ca.pem")
	writeFile(t, ca, string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: server.Certificate().Raw})))
	expand := strings.NewReplacer("URL", server.URL, "PEM", ca).Replace
	for _, test := range []struct{ rule, config, environment, failure string }{
		{rule: "endpoint_url and ca_bundle", config: "endpoint_url = URL\nca_bundle = PEM"},
		{rule: "services", config: "services = own\nca_bundle = PEM\n[services own]\ns3 =\n  endpoint_url = URL"},
		{rule: "AWS_CA_BUNDLE", config: "endpoint_url = URL", environment: "AWS_CA_BUNDLE=PEM"},
		{rule: "an unknown CA", config: "endpoint_url = URL", failure: "unknown authority"},
	} {
		t.Run(test.rule, func(t *testing.T) {
			isolate(t, map[string]string{"config": "[default]\n" + expand(test.config) + "\n"})
			setenv(t, staticKeys+" AWS_MAX_ATTEMPTS=1 "+expand(test.environment))
			b, err := openURL(t, "b-1", "")
			if err != nil {
				t.Fatal(err)
			}
			requests.Store(0)
			err = b.Put(t.Context(), "x", nil, objstore.WriteOptions{})
			if works := test.failure == ""; works && (err != nil || requests.Load() != 1) || !strings.Contains(fmt.Sprint(err), test.failure) {
				t.Errorf("%d requests, %v; want %q", requests.Load(), err, test.failure)
			}
		})
	}
}

func TestAddresses(t *testing.T) {
	isolate(t, nil)
	setenv(t, staticKeys+" AWS_REGION=eu-north-1")
	for repository, want := range map[string]string{
		"b-1":                          "https://b-1.s3.eu-north-1.amazonaws.com",
		"b-1?use_path_style=true":      "https://s3.eu-north-1.amazonaws.com/b-1",
		"b.1":                          "https://s3.eu-north-1.amazonaws.com/b.1",
		"b-1?disable_https=true":       "http://b-1.s3.eu-north-1.amazonaws.com",
		"b-1?accelerate=true":          "https://b-1.s3-accelerate.amazonaws.com",
		"b-1?fips=true&dualstack=true": "https://b-1.s3-fips.dualstack.eu-north-1.amazonaws.com",
		"b-1?region=cn-north-1":        "https://b-1.s3.cn-north-1.amazonaws.com.cn",

		"b-1?endpoint=https://minio.example:9000/x/":                   "https://b-1.minio.example:9000/x",
		"b-1?endpoint=https://minio.example&s3ForcePathStyle=true":     "https://minio.example/b-1",
		"b-1?endpoint=https://minio.example&fips=true&accelerate=true": "https://b-1.minio.example",
		"b.1?endpoint=http://minio.example":                            "http://minio.example/b.1",
		"b-1?endpoint=http://127.0.0.1:9000":                           "http://127.0.0.1:9000/b-1",

		"b-1?access_point=arn:aws:s3:us-west-2:123456789012:accesspoint/ap": "https://ap-123456789012.s3-accesspoint.us-west-2.amazonaws.com",
	} {
		name, query, _ := strings.Cut(repository, "?")
		sent, err := sentBy(t, name, query)
		if err != nil {
			t.Errorf("%s: %v", repository, err)
		} else if got, _, _ := strings.Cut(sent.URL.String(), "?"); got != want+"/x" {
			t.Errorf("%s: %s; want %s/x", repository, got, want)
		}
	}
}

func TestHeaders(t *testing.T) {
	isolate(t, nil)
	setenv(t, staticKeys+" AWS_REGION=eu-north-1")
	const crc, sha, other = "X-Amz-Checksum-Crc32", "X-Amz-Content-Sha256", "endpoint=https://minio.example"
	hash := fmt.Sprintf("%x", sha256.Sum256([]byte("content")))
	for query, headers := range map[string]map[string]string{
		"":    {crc: "/sUwqQ==", sha: "UNSIGNED-PAYLOAD", "X-Amz-Trailer": "", "X-Amz-Storage-Class": ""},
		other: {crc: "", sha: hash, "X-Amz-Trailer": "", "Content-Encoding": "", "Accept-Encoding": ""},
		other + "&request_checksum_calculation=when_supported": {crc: "/sUwqQ=="},
		"request_checksum_calculation=when_required":           {crc: "", sha: hash},
		"ssetype=aws:kms&kmskeyid=k": {
			"X-Amz-Server-Side-Encryption":                "aws:kms",
			"X-Amz-Server-Side-Encryption-Aws-Kms-Key-Id": "k",
		},
	} {
		sent, err := sentBy(t, "b-1", query)
		if err != nil {
			t.Fatal(err)
		}
		for name, want := range headers {
			if got := sent.Header.Get(name); got != want {
				t.Errorf("%s: %s is %q, want %q", query, name, got, want)
			}
		}
	}
}

func TestWriteOptionsBecomeHeaders(t *testing.T) {
	isolate(t, nil)
	setenv(t, staticKeys)
	var sent http.Header
	b := openWith(t, "endpoint=https://minio.example", func(_ http.ResponseWriter, r *http.Request) { sent = r.Header })
	lock := objstore.Lock{Compliance: true, Until: time.Date(2030, 1, 2, 0, 0, 0, 0, time.UTC)}
	if err := b.Put(t.Context(), "x", nil, objstore.WriteOptions{StorageClass: "GLACIER_IR", Lock: lock}); err != nil {
		t.Fatal(err)
	}
	for name, want := range map[string]string{
		"X-Amz-Storage-Class": "GLACIER_IR", "X-Amz-Object-Lock-Mode": "COMPLIANCE",
		"X-Amz-Object-Lock-Retain-Until-Date": "2030-01-02T00:00:00Z", "Content-MD5": "1B2M2Y8AsgTpgAmY7PhCfg==",
	} {
		if got := sent.Get(name); got != want {
			t.Errorf("%s is %q, want %q", name, got, want)
		}
	}
}

func TestErrorsAreClassified(t *testing.T) {
	isolate(t, nil)
	setenv(t, staticKeys+" AWS_MAX_ATTEMPTS=1")
	for _, test := range []struct {
		status int
		code   string
		want   error
	}{
		{404, "NoSuchBucket", objstore.ErrNoBucket},
		{404, "", objstore.ErrNotFound},
		{412, "", objstore.ErrExists},
		{409, "ConditionalRequestConflict", objstore.ErrConflict},
		{501, "NotImplemented", objstore.ErrNoConditions},
		{501, "", objstore.ErrNoConditions},
		{403, "SignatureDoesNotMatch", objstore.ErrDenied},
		{400, "RequestTimeout", objstore.ErrTemporary},
		{409, "OperationAborted", objstore.ErrTemporary},
		{400, "IncompleteBody", objstore.ErrTemporary},
		{400, "BadDigest", objstore.ErrTemporary},
		{502, "", objstore.ErrTemporary},
		{200, "InternalError", objstore.ErrTemporary},
	} {
		// Put retries some of these errors, with delays of seconds.
		synctest.Test(t, func(t *testing.T) {
			err := openWith(t, "region=eu-north-1", func(w http.ResponseWriter, _ *http.Request) {
				if w.WriteHeader(test.status); test.code != "" {
					fmt.Fprintf(w, "<Error><Code>%s</Code></Error>", test.code)
				}
			}).Put(t.Context(), "x", nil, objstore.WriteOptions{IfAbsent: true})
			if !errors.Is(err, test.want) || errors.Is(err, objstore.ErrTemporary) != (test.want == objstore.ErrTemporary) {
				t.Errorf("%d %s: %v; want %v", test.status, test.code, err, test.want)
			}
		})
	}
}

func TestAnAbortedOperationIsRetried(t *testing.T) {
	isolate(t, nil)
	setenv(t, staticKeys)
	var abort sync.Once
	b := openWith(t, "region=eu-north-1", func(w http.ResponseWriter, _ *http.Request) {
		abort.Do(func() {
			w.WriteHeader(http.StatusConflict)
			fmt.Fprint(w, "<Error><Code>OperationAborted</Code></Error>")
		})
	})
	if err := b.Put(t.Context(), "x", []byte("content"), objstore.WriteOptions{}); err != nil {
		t.Error(err)
	}
}

func TestIncompleteListingIsAnError(t *testing.T) {
	isolate(t, nil)
	setenv(t, staticKeys+" AWS_MAX_ATTEMPTS=1")
	for _, body := range []string{"", "<html></html>", "<ListBucketResult><IsTruncated>true</IsTruncated></ListBucketResult>"} {
		b := openWith(t, "region=eu-north-1", func(w http.ResponseWriter, _ *http.Request) { fmt.Fprint(w, body) })
		if _, _, err := b.List(t.Context(), "", ""); err == nil {
			t.Errorf("%q was accepted as a listing", body)
		}
	}
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Content-Length", "1000")
		fmt.Fprint(w, "<ListBucketResult><IsTruncated>false</IsTruncated><Contents>")
	}))
	defer server.Close()
	b, err := openURL(t, "b-1", "endpoint="+server.URL)
	if err == nil {
		_, _, err = b.List(t.Context(), "", "")
	}
	if !errors.Is(err, objstore.ErrTemporary) {
		t.Errorf("a broken connection: %v", err)
	}
}

func TestOptions(t *testing.T) {
	isolate(t, nil)
	for query, want := range map[string]string{
		"region=x&response_checksum_validation=when_required&awssdk=v2": "",
		"endpoint=https://minio.example":                                "",
		"":                                                              "no region",
		"region=x&rate_limiter_capacity=5":                              "rate_limiter_capacity",
		"region=x&request_checksum_calculation=never":                   "request_checksum_calculation",
		"region=x&secret_access_key=hunter2":                            "secret_access_key",
		"region=x&use_path_style=maybe":                                 "use_path_style",
		"region=x&storage_class=GLACIER":                                "in the repository block",
		"region=x&access_point=hunter2":                                 "not an ARN",
		"endpoint=minio.example:9000":                                   "not a URL",
	} {
		_, err := openURL(t, "b", query)
		if (err == nil) != (want == "") || err != nil && (!strings.Contains(err.Error(), want) || strings.Contains(err.Error(), "hunter2")) {
			t.Errorf("%s: %v; want %q", query, err, want)
		}
	}
}
