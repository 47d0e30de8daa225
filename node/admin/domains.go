package admin

import (
	"bytes"
	"context"
	"net/url"
	"slices"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/cluster/record"
)

// MaxDomainsPerRequest limits the records in one request to /v1/domains.
const MaxDomainsPerRequest = 256

// Domain is the state of a customer's domain. An app may show all of it to that customer.
type Domain struct {
	Host     string              `json:"host"`
	Function string              `json:"function"`
	State    perigee.DomainState `json:"state"`
	Reason   string              `json:"reason,omitempty"` // why the domain is not active, or why its renewal fails

	Expected []DNSRecord `json:"expected,omitempty"` // the records that the customer should create
	Found    []DNSRecord `json:"found,omitempty"`    // the records that lead elsewhere

	Added              time.Time `json:"added"`
	Expires            time.Time `json:"expires,omitzero"` // when the domain is removed, unless its records are corrected
	CertificateExpires time.Time `json:"certificate_expires,omitzero"`
}

// DNSRecord is a record in a customer's zone.
type DNSRecord struct {
	Type  string `json:"type"` // A, AAAA or CNAME
	Name  string `json:"name"`
	Value string `json:"value"`
}

// DomainChange is the result of adding or removing one domain.
type DomainChange struct {
	Host   string  `json:"host"`
	Domain *Domain `json:"domain,omitempty"` // nil after a removal or an error
	Error  string  `json:"error,omitempty"`
}

// Domains returns the domains of a function, or of all functions in the key's scope if function is empty.
func (c *Client) Domains(ctx context.Context, function string) ([]Domain, error) {
	return c.get[[]Domain](ctx, "/v1/domains?function="+url.QueryEscape(function))
}

// CheckDomain has a domain's DNS records checked now, and returns its state.
func (c *Client) CheckDomain(ctx context.Context, function, host string) (Domain, error) {
	return c.post[Domain](ctx, "/v1/functions/"+url.PathEscape(function)+"/domains/check?host="+url.QueryEscape(host), nil)
}

// AddDomains attaches hosts to a function. They must be in lower case and in ASCII. A host that is refused does not affect
// the others. After an error, the result has the hosts that were handled until then.
func (p *UserClient) AddDomains(ctx context.Context, function string, hosts []string) ([]DomainChange, error) {
	return p.changeDomains(ctx, record.Domain{Function: function}, hosts)
}

// RestoreDomains is AddDomains for hosts from a backup that no operator had added. Whichever key signs them now, their CNAME
// records still select the function.
func (p *UserClient) RestoreDomains(ctx context.Context, function string, hosts []string) ([]DomainChange, error) {
	return p.changeDomains(ctx, record.Domain{Function: function, Restored: true}, hosts)
}

// RemoveDomains is the reverse of AddDomains.
func (p *UserClient) RemoveDomains(ctx context.Context, function string, hosts []string) ([]DomainChange, error) {
	return p.changeDomains(ctx, record.Domain{Function: function, Removed: true}, hosts)
}

func (p *UserClient) changeDomains(ctx context.Context, change record.Domain, hosts []string) (results []DomainChange, err error) {
	for batch := range slices.Chunk(hosts, MaxDomainsPerRequest) {
		status, err := p.Status(ctx)
		if err != nil {
			return results, err
		}

		var body bytes.Buffer
		for _, host := range batch {
			change.Host = host
			_, raw, err := record.Sign(p.Key, p.Cluster, p.Epoch, status.Now, nil, &change)
			if err != nil {
				return results, err
			}
			if err := WriteFrames(&body, raw); err != nil {
				return results, err
			}
		}

		more, err := p.post[[]DomainChange](ctx, "/v1/domains", &body)
		if err != nil {
			return results, err
		}
		results = append(results, more...)
	}
	return results, nil
}
