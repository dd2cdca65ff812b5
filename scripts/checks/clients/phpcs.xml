<?xml version="1.0"?>
<ruleset name="clients">
    <description>How `cargo xtask clients` checks the programs in PHP.</description>
    <rule ref="PSR12">
        <!-- Each program declares its functions, and then calls them. -->
        <exclude name="PSR1.Files.SideEffects"/>
    </rule>
    <rule ref="Generic.PHP.RequireStrictTypes"/>
    <rule ref="Generic.PHP.NoSilencedErrors"/>
    <rule ref="Generic.CodeAnalysis.UnusedFunctionParameter"/>
</ruleset>
