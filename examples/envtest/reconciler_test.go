package example

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/go-logr/logr"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/informers"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/tools/cache"
	ctrl "sigs.k8s.io/controller-runtime"
	"sigs.k8s.io/controller-runtime/pkg/client"
	"sigs.k8s.io/controller-runtime/pkg/config"
	"sigs.k8s.io/controller-runtime/pkg/envtest"
	"sigs.k8s.io/controller-runtime/pkg/event"
	metrics "sigs.k8s.io/controller-runtime/pkg/metrics/server"
	"sigs.k8s.io/controller-runtime/pkg/predicate"
	"sigs.k8s.io/controller-runtime/pkg/reconcile"
)

// Every case creates this namespace. Plain envtest could not delete it in between.
const namespace = "shop"

func init() { ctrl.SetLogger(logr.Discard()) }

func TestBackups(t *testing.T) {
	kube := StartKube(t, &envtest.Environment{})
	kube.Run(t, "an informer follows a rewind", informerFollows)
	kube.Run(t, "a list from the watch cache has no removed object", listAfterRewind)
	kube.Run(t, "a lost response leaves one backup", lostResponse)
	kube.Run(t, "a deletion is noticed after a compacted watch", compactedWatch)
}

func informerFollows(t *testing.T, kube Kube) {
	c := createNamespace(t, kube)
	settings := createConfigMap(t, c, "settings")
	events := startInformer(t, kube)
	rewind := kube.Checkpoint(t)
	settings.Data["color"] = "red"
	check(t, c.Update(t.Context(), settings))
	createConfigMap(t, c, "extra")
	events.await(t, "added extra")

	rewind()
	events.await(t, "deleted extra") // Despite its finalizer.
	events.await(t, "updated settings to blue")
}

func listAfterRewind(t *testing.T, kube Kube) {
	c := createNamespace(t, kube)
	rewind := kube.Checkpoint(t)
	for round := range 20 {
		for i := range 60 {
			createConfigMap(t, c, fmt.Sprint("object-", i))
		}
		rewind()
		var list corev1.ConfigMapList
		check(t, c.List(t.Context(), &list, client.InNamespace(namespace)))
		if len(list.Items) > 0 {
			t.Fatalf("%d objects are left after rewind %d", len(list.Items), round+1)
		}
	}
}

func lostResponse(t *testing.T, kube Kube) {
	c := createNamespace(t, kube)
	createConfigMap(t, c, "settings")
	fault := kube.Store.Inject(t, "fail", Fields{
		"method": "txn", "prefix": "/registry/configmaps/shop/",
		"isCarriedOut": true, "message": "the response was lost",
	})
	defer fault.Clear(t)
	events := startReconciler(t, kube)
	events.await(t, "the response was lost")
	events.await(t, "reconciled settings: <nil>")
	expectOneBackup(t, c)
}

func compactedWatch(t *testing.T, kube Kube) {
	c := createNamespace(t, kube)
	createConfigMap(t, c, "settings")
	removeBackup := kube.Checkpoint(t)
	events := startReconciler(t, kube)
	events.await(t, "reconciled settings-backup")

	// The backup disappears while the API server cannot watch, and the event is compacted away.
	outage := kube.Link.Inject(t, "cut", nil)
	defer outage.Clear(t)
	removeBackup()
	kube.Compact(t)
	outage.Call(t, "clear", nil)

	events.await(t, "deleted settings-backup, found by listing again: true")
	events.await(t, "added settings-backup")
	expectOneBackup(t, c)
}

func createNamespace(t testing.TB, kube Kube) client.Client {
	c, err := client.New(kube.Config, client.Options{})
	check(t, err)
	check(t, c.Create(t.Context(), &corev1.Namespace{ObjectMeta: metav1.ObjectMeta{Name: namespace}}))
	return c
}

func createConfigMap(t testing.TB, c client.Client, name string) *corev1.ConfigMap {
	object := &corev1.ConfigMap{Data: map[string]string{"color": "blue"}}
	object.Namespace, object.Name = namespace, name
	object.Labels = map[string]string{BackupLabel: "true"}
	object.Finalizers = []string{"example.com/never-removed"}
	check(t, c.Create(t.Context(), object))
	return object
}

func expectOneBackup(t *testing.T, c client.Client) {
	t.Helper()
	var list corev1.ConfigMapList
	check(t, c.List(t.Context(), &list, client.InNamespace(namespace)))
	if len(list.Items) != 2 || list.Items[1].Data["color"] != "blue" {
		t.Fatalf("expected settings and one backup, found %v", list.Items)
	}
}

// A journal lets a test wait for what a controller or informer does, in order.
type journal chan string

func (j journal) add(t testing.TB, format string, args ...any) {
	select {
	case j <- fmt.Sprintf(format, args...):
	case <-t.Context().Done():
	}
}

func (j journal) await(t testing.TB, text string) {
	t.Helper()
	var others []string
	for timeout := time.After(time.Minute); ; {
		select {
		case line := <-j:
			if strings.Contains(line, text) {
				return
			}
			others = append(others, line)
		case <-timeout:
			t.Fatalf("timed out waiting for %q after %q", text, others)
		}
	}
}

func startReconciler(t *testing.T, kube Kube) journal {
	events := make(journal, 1000)
	manager, err := ctrl.NewManager(kube.Config, ctrl.Options{
		Metrics:    metrics.Options{BindAddress: "0"},
		Controller: config.Controller{SkipNameValidation: new(true)},
	})
	check(t, err)
	recordEvents := predicate.Funcs{
		CreateFunc: func(e event.CreateEvent) bool {
			events.add(t, "added %s", e.Object.GetName())
			return true
		},
		DeleteFunc: func(e event.DeleteEvent) bool {
			events.add(t, "deleted %s, found by listing again: %t", e.Object.GetName(), e.DeleteStateUnknown)
			return true
		},
	}
	recordResults := func(ctx context.Context, request ctrl.Request) (ctrl.Result, error) {
		result, err := BackupReconciler{manager.GetClient()}.Reconcile(ctx, request)
		events.add(t, "reconciled %s: %v", request.Name, err)
		return result, err
	}
	check(t, ctrl.NewControllerManagedBy(manager).For(&corev1.ConfigMap{}).Owns(&corev1.ConfigMap{}).
		WithEventFilter(recordEvents).Complete(reconcile.Func(recordResults)))
	stopped := make(chan error)
	go func() { stopped <- manager.Start(t.Context()) }()
	t.Cleanup(func() { check(t, <-stopped) })
	return events
}

func startInformer(t testing.TB, kube Kube) journal {
	events := make(journal, 1000)
	clients := kubernetes.NewForConfigOrDie(kube.Config)
	factory := informers.NewSharedInformerFactoryWithOptions(clients, 0, informers.WithNamespace(namespace))
	_, err := factory.Core().V1().ConfigMaps().Informer().AddEventHandler(cache.ResourceEventHandlerFuncs{
		AddFunc: func(object any) { events.add(t, "added %s", object.(*corev1.ConfigMap).Name) },
		UpdateFunc: func(_, object any) {
			updated := object.(*corev1.ConfigMap)
			events.add(t, "updated %s to %s", updated.Name, updated.Data["color"])
		},
		DeleteFunc: func(object any) {
			// Only a watch event counts here, not a deletion that is found by listing again.
			if deleted, ok := object.(*corev1.ConfigMap); ok {
				events.add(t, "deleted %s", deleted.Name)
			}
		},
	})
	check(t, err)
	factory.Start(t.Context().Done())
	t.Cleanup(factory.Shutdown)
	factory.WaitForCacheSync(t.Context().Done())
	return events
}
