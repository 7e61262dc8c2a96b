package example

import (
	"fmt"
	"testing"

	"sigs.k8s.io/controller-runtime/pkg/envtest"
)

// From the request for a rewind until an informer has seen 100 objects disappear.
func BenchmarkRewind(b *testing.B) {
	const objects = 100
	kube := StartKube(b, &envtest.Environment{})
	c := createNamespace(b, kube)
	events := startInformer(b, kube)
	rewind := kube.Checkpoint(b)
	for b.Loop() {
		b.StopTimer()
		for i := range objects {
			createConfigMap(b, c, fmt.Sprint("object-", i))
			events.await(b, "added")
		}
		b.StartTimer()
		rewind()
		for range objects {
			events.await(b, "deleted")
		}
	}
}

// What a rewind replaces: plain envtest starts and stops an API server and Go's etcd.
func BenchmarkRestart(b *testing.B) {
	for b.Loop() {
		env := &envtest.Environment{UseExistingCluster: new(false)}
		_, err := env.Start()
		check(b, err)
		check(b, env.Stop())
	}
}
