// Package example is a small controller: it keeps a backup of each labelled ConfigMap.
package example

import (
	"context"

	corev1 "k8s.io/api/core/v1"
	ctrl "sigs.k8s.io/controller-runtime"
	"sigs.k8s.io/controller-runtime/pkg/client"
)

// BackupLabel marks a ConfigMap that gets a backup.
const BackupLabel = "example.com/backup"

// BackupReconciler copies the data of the ConfigMap NAME to NAME-backup.
type BackupReconciler struct{ client.Client }

// Reconcile is safe to retry, because the backup has a fixed name. With GenerateName, a lost
// response could leave two backups.
func (r BackupReconciler) Reconcile(ctx context.Context, request ctrl.Request) (ctrl.Result, error) {
	var source, backup corev1.ConfigMap
	if err := r.Get(ctx, request.NamespacedName, &source); err != nil {
		return ctrl.Result{}, client.IgnoreNotFound(err)
	}
	if source.Labels[BackupLabel] != "true" {
		return ctrl.Result{}, nil
	}
	backup.Namespace, backup.Name = source.Namespace, source.Name+"-backup"
	_, err := ctrl.CreateOrUpdate(ctx, r.Client, &backup, func() error {
		backup.Data = source.Data
		return ctrl.SetControllerReference(&source, &backup, r.Scheme())
	})
	return ctrl.Result{}, err
}
