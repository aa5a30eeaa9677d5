"""Repairs the journal of a stopped node, and its archive. DESIGN.md in this folder describes how."""

from nodes.storage.repair.findings import Loss, RepairReport
from nodes.storage.repair.plan import RepairPlan, RepairSources, planned

__all__ = ["Loss", "RepairPlan", "RepairReport", "RepairSources", "planned"]
