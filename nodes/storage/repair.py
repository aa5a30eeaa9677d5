"""The earlier name of `nodes.storage.recovery.repair`. The product does not import this."""

from nodes.storage.recovery.repair import Loss, RepairPlan, RepairReport, RepairSources, planned

__all__ = ["Loss", "RepairPlan", "RepairReport", "RepairSources", "planned"]
