package example

import (
	"context"
	"testing"

	"etcd-node.invalid/etcdtest"
	. "github.com/onsi/ginkgo/v2"
	. "github.com/onsi/gomega"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
)

func TestGinkgoSuite(t *testing.T) {
	RegisterFailHandler(Fail)
	RunSpecs(t, "A store that several specs share")
}

var _ = Describe("a client", Ordered, func() {
	var store etcdtest.Handle
	var client *clientv3.Client

	BeforeAll(func() {
		store = etcdtest.StartStore(GinkgoTB(), etcdtest.Options{})
		var err error
		client, err = clientv3.New(clientv3.Config{Endpoints: store.ClientURLs, Logger: zap.NewNop()})
		Expect(err).NotTo(HaveOccurred())
		DeferCleanup(client.Close)
	})

	for _, key := range []string{"first", "second"} {
		It("sees the failure of its "+key+" put", func(ctx context.Context) {
			fault := store.Inject(GinkgoTB(), "fail", etcdtest.Fields{"method": "put"})
			defer fault.Clear(GinkgoTB())
			Expect(client.Put(ctx, key, "1")).Error().To(HaveOccurred())
		})

		It("writes the "+key+" key in the next spec", func(ctx context.Context) {
			Expect(client.Put(ctx, key, "1")).Error().NotTo(HaveOccurred())
			DeferCleanup(func() { Expect(store.Dump(GinkgoTB())).To(HaveKey(key)) })
		})
	}
})
