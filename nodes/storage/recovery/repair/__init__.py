"""Repairs the journal of a stopped node, and its archive. DESIGN.md in the folder above describes how."""

from nodes.storage.recovery.repair.findings import Loss, RepairReport
from nodes.storage.recovery.repair.plan import RepairPlan, RepairSources, planned

__all__ = ["Loss", "RepairPlan", "RepairReport", "RepairSources", "planned"]
