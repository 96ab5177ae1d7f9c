package s3

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"net/http"
	"net/url"
	"strings"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/aws/arn"
	"github.com/aws/aws-sdk-go-v2/aws/ratelimit"
	"github.com/aws/aws-sdk-go-v2/aws/retry"
	awshttp "github.com/aws/aws-sdk-go-v2/aws/transport/http"
	"github.com/aws/aws-sdk-go-v2/config"
	"github.com/aws/aws-sdk-go-v2/credentials/stscreds"
	"github.com/aws/aws-sdk-go-v2/service/s3"
	"github.com/aws/aws-sdk-go-v2/service/s3/types"
	"github.com/aws/aws-sdk-go-v2/service/sts"
	"github.com/aws/smithy-go/logging"
	"github.com/aws/smithy-go/middleware"

	"github.com/ramhq/ram/pg/backup/objstore"
)

const (
	// anyRegion is the default signing region for servers other than Amazon's.
	anyRegion = "us-east-1"
	// credentialsTimeout limits one request to a credential service.
	credentialsTimeout = time.Minute
	// expiryWindow is how long before expiry credentials are renewed, so that they outlast the upload of a part.
	expiryWindow = 4 * time.Minute
)

// options are the parameters of a repository URL.
type options struct {
	bucket, region, endpoint, profile, role string
	pathStyle, accelerate, dualStack, fips  bool
	plainHTTP, anonymous                    bool
	encryption                              types.ServerSideEncryption
	kmsKey                                  string
	checksums                               string // when_supported, when_required or empty
}

func parseOptions(bucket string, query url.Values) (options, error) {
	p := objstore.NewParameters(query)
	// A bucket name with a dot needs path-style URLs, because it would not match the server's wildcard certificate.
	o := options{
		bucket: bucket, region: p.Text("region"), endpoint: p.Text("endpoint"), profile: p.Text("profile"), role: p.Text("role"),
		pathStyle:  p.Flag("use_path_style", "s3ForcePathStyle", "hostname_immutable") || strings.Contains(bucket, "."),
		accelerate: p.Flag("accelerate"), dualStack: p.Flag("dualstack"), fips: p.Flag("fips"),
		plainHTTP: p.Flag("disable_https"), anonymous: p.Flag("anonymous"),
		encryption: types.ServerSideEncryption(p.Text("ssetype")), kmsKey: p.Text("kmskeyid"),
		checksums: p.Choice("request_checksum_calculation", "when_supported", "when_required"),
	}
	accessPoint := p.Text("access_point")
	// Accepted but ignored: every repository object has its own checksum, which is always verified.
	p.Choice("response_checksum_validation", "when_supported", "when_required")
	p.Text("awssdk")
	p.Reject("rate_limiter_capacity", "set AWS_MAX_ATTEMPTS to limit retries")
	if err := p.Err(); err != nil {
		return options{}, err
	}
	if accessPoint != "" {
		if !arn.IsARN(accessPoint) {
			return options{}, errors.New("access_point is not an ARN; write arn:aws:s3:REGION:ACCOUNT:accesspoint/NAME")
		}
		o.bucket, o.pathStyle = accessPoint, false
	}
	return o, nil
}

// load reads the environment and the profile as the AWS CLI does. It sends no request.
// See https://docs.aws.amazon.com/sdkref/latest/guide/settings-reference.html.
func (o options) load(ctx context.Context) (aws.Config, error) {
	cfg, err := config.LoadDefaultConfig(ctx,
		config.WithRegion(o.region), config.WithSharedConfigProfile(o.profile),
		config.WithHTTPClient(credentialsClient()), config.WithLogger(logging.Nop{}),
		config.WithCredentialsCacheOptions(renewEarly),
		config.WithRetryer(func() aws.Retryer {
			// Disable the SDK's retry quota. After an outage, it would block retries until many requests had succeeded.
			standard := retry.NewStandard(func(r *retry.StandardOptions) {
				r.MaxAttempts, r.RateLimiter = objstore.Attempts, ratelimit.None
				r.BaseDelay, r.MaxBackoff = time.Second, 10*time.Second
			})
			return retry.AddWithErrorCodes(standard, temporaryCodes...)
		}))
	if err != nil || cfg.Region != "" {
		return cfg, err
	}
	if o.endpointIn(cfg) == "" {
		return cfg, errors.New("no region: add it to the URL (?region=eu-north-1), or set AWS_REGION")
	}
	o.region = anyRegion // the credential providers need it too
	return o.load(ctx)
}

func renewEarly(c *aws.CredentialsCacheOptions) { c.ExpiryWindow = expiryWindow }

// credentialsClient returns the HTTP client for credential services. It trusts the system's root CAs, to which the SDK
// adds the configured CA bundle.
func credentialsClient() *awshttp.BuildableClient {
	roots, _ := x509.SystemCertPool() // nil if there are none
	return awshttp.NewBuildableClient().WithTimeout(credentialsTimeout).WithTransportOptions(func(t *http.Transport) {
		t.Proxy = objstore.Proxy
		t.DisableKeepAlives = true
		t.TLSClientConfig.RootCAs = roots
	})
}

// tlsConfig returns the TLS settings that result from AWS_CA_BUNDLE or the profile's ca_bundle.
func tlsConfig(cfg aws.Config) *tls.Config {
	return &tls.Config{RootCAs: cfg.HTTPClient.(*awshttp.BuildableClient).GetTransport().TLSClientConfig.RootCAs}
}

// endpointIn returns the endpoint from the URL, the environment or the profile, or "" for Amazon's default.
func (o options) endpointIn(cfg aws.Config) string {
	if o.endpoint != "" {
		return o.endpoint
	}
	return aws.ToString(s3.NewFromConfig(cfg).Options().BaseEndpoint)
}

// credentials returns the provider for requests to the bucket.
func (o options) credentials(cfg aws.Config) aws.CredentialsProvider {
	provider := cfg.Credentials
	if o.role != "" {
		role := stscreds.NewAssumeRoleProvider(sts.NewFromConfig(cfg), o.role, func(r *stscreds.AssumeRoleOptions) {
			r.RoleSessionName, r.Duration = "ramd", time.Hour
		})
		provider = aws.NewCredentialsCache(role, renewEarly)
	}
	return aws.CredentialsProviderFunc(func(ctx context.Context) (aws.Credentials, error) {
		found, err := provider.Retrieve(ctx)
		if err == nil {
			return found, nil
		}
		// The SDK's error quotes any credential_process output that it cannot parse, which may include secrets.
		if strings.Contains(err.Error(), "process output:") {
			err = errors.New("the output of credential_process is not valid JSON")
		}
		return found, objstore.CredentialsError(err, statusOf(err))
	})
}

// apply sets the client options that the URL determines. Amazon's endpoint variants do not apply to custom endpoints.
func (o options) apply(c *s3.Options) {
	c.UsePathStyle, c.UseARNRegion = o.pathStyle, true
	c.ContinueHeaderThresholdBytes = -1 // saves a round trip for each part
	// The SDK would send checksums in trailers, which some servers store as content. See bucket.checksum.
	c.RequestChecksumCalculation = aws.RequestChecksumCalculationWhenRequired
	c.ResponseChecksumValidation = aws.ResponseChecksumValidationWhenRequired
	c.APIOptions = append(c.APIOptions, omitAcceptEncoding)
	if o.endpoint != "" {
		c.BaseEndpoint = &o.endpoint
	}
	if c.BaseEndpoint != nil {
		c.EndpointOptions.UseDualStackEndpoint = aws.DualStackEndpointStateDisabled
		c.EndpointOptions.UseFIPSEndpoint = aws.FIPSEndpointStateDisabled
		return
	}
	c.UseAccelerate, c.EndpointOptions.DisableHTTPS = o.accelerate, o.plainHTTP
	if o.dualStack {
		c.EndpointOptions.UseDualStackEndpoint = aws.DualStackEndpointStateEnabled
	}
	if o.fips {
		c.EndpointOptions.UseFIPSEndpoint = aws.FIPSEndpointStateEnabled
	}
}

// omitAcceptEncoding keeps the SDK from sending and signing the Accept-Encoding header. Proxies and Google's S3
// interface rewrite that header, which invalidates the signature. The transport requests no compression anyway.
func omitAcceptEncoding(stack *middleware.Stack) error {
	_, _ = stack.Finalize.Remove("DisableAcceptEncodingGzip") // not every operation has it
	return nil
}
