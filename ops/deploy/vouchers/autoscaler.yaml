apiVersion: autoscaling/v2
kind: HorizontalPodAutoscaler
metadata:
  name: vouchers
spec:
  scaleTargetRef: {apiVersion: apps/v1, kind: Deployment, name: vouchers}
  minReplicas: 2
  maxReplicas: 20
  metrics:
    - type: Resource
      resource:
        name: cpu
        # The target is a percentage of the CPU request. The rest carries a rising load until new pods serve.
        target: {type: Utilization, averageUtilization: 50}
