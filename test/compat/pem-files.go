// Reports what etcd's own TLS code makes of PEM files, for pem-files.slow.test.ts. The argument is a
// JSON file that lists the cases. The results go to standard output, in the same order.
package main

import (
	"crypto/x509"
	"encoding/hex"
	"encoding/json"
	"encoding/pem"
	"log"
	"os"

	"go.etcd.io/etcd/client/pkg/v3/tlsutil"
)

type files struct{ CA, Cert, Key string }

type result struct {
	// The subjects that etcd trusts with this CA file, or null if it refuses the file.
	Trusted []string `json:"trusted"`
	// The subjects that Go trusts if this is the system's bundle.
	System []string `json:"system"`
	// The subjects of the blocks that parse and have the label CERTIFICATE.
	Labeled []string `json:"labeled"`
	// The certificates that etcd presents, or null if it refuses the pair.
	Chain []string `json:"chain"`
}

func main() {
	var cases []files
	if err := json.Unmarshal(read(os.Args[1]), &cases); err != nil {
		log.Fatal(err)
	}
	results := []result{}
	for _, each := range cases {
		system := x509.NewCertPool()
		system.AppendCertsFromPEM(read(each.CA))
		found := result{System: inHex(system.Subjects()), Labeled: inHex(labeled(read(each.CA)))}
		if pool, err := tlsutil.NewCertPool([]string{each.CA}); err == nil {
			found.Trusted = inHex(pool.Subjects())
		}
		if pair, err := tlsutil.NewCert(each.Cert, each.Key, nil); err == nil {
			found.Chain = inHex(pair.Certificate)
		}
		results = append(results, found)
	}
	if err := json.NewEncoder(os.Stdout).Encode(results); err != nil {
		log.Fatal(err)
	}
}

func labeled(text []byte) (subjects [][]byte) {
	for block, rest := pem.Decode(text); block != nil; block, rest = pem.Decode(rest) {
		if cert, err := x509.ParseCertificate(block.Bytes); err == nil && block.Type == "CERTIFICATE" {
			subjects = append(subjects, cert.RawSubject)
		}
	}
	return subjects
}

func inHex(values [][]byte) []string {
	texts := []string{}
	for _, value := range values {
		texts = append(texts, hex.EncodeToString(value))
	}
	return texts
}

func read(path string) []byte {
	content, err := os.ReadFile(path)
	if err != nil {
		log.Fatal(err)
	}
	return content
}
